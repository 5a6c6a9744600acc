package redrive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/topic"
)

// headerID identifies the letter from which a record was made. Its value is also the Record.ID.
const headerID = "mq-redrive-id"

const journalVersion = 1

// journal is a topic that lists the finished letters of a dead-letter topic. A committed offset can't
// do that, because filters leave gaps. Each batch of letters takes three steps:
//
//  1. Write an entry with the end offsets of the partitions that will get the records.
//  2. Send the records, with headerID.
//  3. Write an entry with the letters whose records were stored.
//
// If step 3 is missing, the next run searches the partitions from these offsets. Record.ID does not
// replace the search, because brokers forget ids. It covers records that arrive after the search.
type journal struct {
	cluster
	producer *mq.Producer // nil in a dry run, which writes nothing
	dead     mq.TopicInfo
	name     string
	prefix   string // of the values of headerID
	finished map[position]bool
}

// position is the partition and the offset of a letter.
type position [2]int64

// entry is the value of a record of the journal, as JSON.
type entry struct {
	Version  int        `json:"version"`
	TopicID  string     `json:"topic_id"` // of the dead-letter topic
	Batch    string     `json:"batch"`    // random; the same in steps 1 and 3
	Ends     []end      `json:"ends,omitempty"`
	Finished []position `json:"finished,omitempty"`
}

type end struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// openJournal reads or creates the journal, and completes the batches of interrupted runs.
func openJournal(ctx context.Context, c cluster, producer *mq.Producer, dead mq.TopicInfo) (*journal, error) {
	j := &journal{cluster: c, producer: producer, dead: dead, finished: map[position]bool{}}
	j.name = dead.Name[:min(len(dead.Name), topic.MaxNameLength-len(deadletter.JournalSuffix))] + deadletter.JournalSuffix
	info, err := c.admin.DescribeTopic(ctx, j.name)
	if errors.Is(err, mq.ErrUnknownTopicOrPartition) {
		if producer == nil {
			return j, nil
		}
		info, err = c.admin.CreateTopic(ctx, mq.TopicSpec{
			Name: j.name, Partitions: 1, ReplicationFactor: dead.ReplicationFactor, Configs: map[string]string{mq.ConfigRetentionMs: "-1"},
		})
	}
	if err != nil {
		return nil, err
	}
	j.prefix = fmt.Sprintf("%.13s-%.13s/", info.ID, dead.ID) // ids change if either topic is created again
	open := map[string][]end{}
	err = c.read(ctx, selection{topic: j.name}, func(r *mq.Record) error {
		var e entry
		switch {
		case json.Unmarshal(r.Value, &e) != nil || e.Version != journalVersion:
			return fmt.Errorf("%s was not written by this version of mq topic redrive", nameOf(r))
		case e.TopicID != dead.ID:
		case len(e.Ends) > 0:
			open[e.Batch] = e.Ends
		default:
			delete(open, e.Batch)
			j.remember(e.Finished)
		}
		return nil
	})
	for batch, ends := range open {
		if err == nil {
			err = j.complete(ctx, batch, ends)
		}
	}
	return j, err
}

// remember marks letters as finished. It ignores deleted letters, so memory is limited by the size of
// the dead-letter topic.
func (j *journal) remember(letters []position) {
	for _, at := range letters {
		if p := at[0]; p < 0 || p >= int64(len(j.dead.Partitions)) || at[1] >= j.dead.Partitions[p].LogStart {
			j.finished[at] = true
		}
	}
}

// id returns the value of headerID for a letter.
func (j *journal) id(at position) string { return fmt.Sprintf("%s%d@%d", j.prefix, at[0], at[1]) }

// complete searches for the records of an interrupted batch, and does its step 3.
func (j *journal) complete(ctx context.Context, batch string, ends []end) error {
	var found []position
	for _, e := range ends {
		err := j.read(ctx, since(e.Topic, e.Partition, e.Offset), func(r *mq.Record) error {
			if text, ok := strings.CutPrefix(string(r.Header(headerID)), j.prefix); ok {
				var at position
				if _, err := fmt.Sscanf(text, "%d@%d", &at[0], &at[1]); err == nil && !j.finished[at] {
					found = append(found, at)
				}
			}
			return nil
		})
		if err != nil && !errors.Is(err, mq.ErrUnknownTopicOrPartition) {
			return fmt.Errorf("search for the records of an interrupted run: %w", err)
		}
	}
	j.remember(found)
	return j.write(ctx, entry{Batch: batch, Finished: found})
}

// begin does step 1 for records.
func (j *journal) begin(ctx context.Context, batch string, records []*mq.Record) error {
	partitions := map[string][]int32{}
	for _, r := range records {
		if !slices.Contains(partitions[r.Topic], r.Partition) {
			partitions[r.Topic] = append(partitions[r.Topic], r.Partition)
		}
	}
	e := entry{Batch: batch}
	for name, numbers := range partitions {
		ends, err := j.admin.ListOffsets(ctx, name, mq.StartLatest, numbers...)
		if err != nil {
			return err
		}
		for _, at := range ends {
			e.Ends = append(e.Ends, end{name, at.Partition, at.Offset})
		}
	}
	return j.write(ctx, e)
}

func (j *journal) write(ctx context.Context, e entry) error {
	e.Version, e.TopicID = journalVersion, j.dead.ID
	value, err := json.Marshal(e)
	if err != nil || j.producer == nil {
		return err
	}
	return j.producer.Send(ctx, &mq.Record{Topic: j.name, Value: value})
}
