//go:build unix

package main

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// measureJetStream measures a durable pull consumer with explicit acknowledgements on a stream in
// files. All other settings have their defaults.
func measureJetStream(ctx context.Context, dir string, jobs int) (time.Duration, error) {
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: dir, NoSigs: true})
	if err != nil {
		return 0, err
	}
	s.Start()
	defer s.WaitForShutdown()
	defer s.Shutdown()
	if !s.ReadyForConnections(time.Minute) {
		return 0, errors.New("the server did not start")
	}
	conn, err := nats.Connect(s.ClientURL())
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	stream, err := fillStream(ctx, conn, jobs)
	if err != nil {
		return 0, err
	}

	began := time.Now()
	c, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "g", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		return 0, err
	}
	handling, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	handled := 0
	consuming, err := c.Consume(func(m jetstream.Msg) {
		handled++
		if err := m.Ack(); err != nil || handled == jobs {
			stop(err)
		}
	})
	if err != nil {
		return 0, err
	}
	defer consuming.Stop()
	<-handling.Done()
	if err := context.Cause(handling); !errors.Is(err, context.Canceled) {
		return 0, err
	}
	err = until(ctx, func() (bool, error) {
		info, err := c.Info(ctx)
		return err == nil && info.AckFloor.Stream == uint64(jobs), err
	})
	return time.Since(began), err
}

func fillStream(ctx context.Context, conn *nats.Conn, jobs int) (jetstream.Stream, error) {
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "jobs", Storage: jetstream.FileStorage})
	if err != nil {
		return nil, err
	}
	for range jobs {
		if _, err := js.PublishAsync("jobs", []byte(payload), jetstream.WithStallWait(time.Minute)); err != nil {
			return nil, err
		}
	}
	return stream, until(ctx, func() (bool, error) {
		info, err := stream.Info(ctx)
		return err == nil && info.State.Msgs == uint64(jobs), err
	})
}
