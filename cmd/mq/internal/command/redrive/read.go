package redrive

import (
	"context"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/consume"
	"github.com/raftmq/mq/cmd/mq/internal/config"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
)

// cluster is the connection of the command.
type cluster struct {
	app    *cli.App
	client *mq.Client
	admin  *mq.Admin
	config config.File
}

// selection selects records of a topic; by default all that exist now.
type selection struct {
	topic      string
	partitions []int32
	span       offsets.Range
	filter     consume.Filter
}

// since selects the records of a partition from an offset on.
func since(topic string, partition int32, offset int64) selection {
	return selection{topic: topic, partitions: []int32{partition}, span: offsets.Range{From: offsets.Point{Kind: offsets.Offset, N: offset}}}
}

// read calls fn for each selected record.
func (c cluster) read(ctx context.Context, s selection, fn sink) error {
	if !s.span.HasTo {
		s.span.To, s.span.HasTo = offsets.Point{Kind: offsets.End}, true
	}
	cfg := mq.ConsumerConfig{Topics: []string{s.topic}, Partitions: s.partitions, Logger: c.config.Consumer.Logger}
	reader := consume.Reader{
		App: c.app, Admin: c.admin, Brokers: c.config.Client.Brokers, Out: fn, Verb: "redriven",
		Options: consume.Options{Config: cfg, Offsets: &s.span, Filter: s.filter},
	}
	return reader.Run(ctx, c.client)
}

// sink is a function that is a consume.Sink.
type sink func(*mq.Record) error

func (s sink) Add(r *mq.Record) error { return s(r) }
func (sink) Begin()                   {}
func (sink) Skip(*mq.Record)          {}
func (sink) Flush() error             { return nil }
func (sink) Handled() []*mq.Record    { return nil }
func (sink) Count() int               { return 0 }
