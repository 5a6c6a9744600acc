package queue

import (
	"slices"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
)

// maxLetters limits the dead letters that are sent under one Intent.
const maxLetters = cachedEntries / 4

// Intent says that a leader may have sent the first dead letters to a partition, at offset From or
// later. The zero value says that no leader has.
type Intent struct {
	api.TopicPartition
	From int64
}

// Letter is a rejected record.
type Letter struct {
	Offset   int64
	Attempts int32
	Reason   deadletter.Reason
	Failure  string
}

// Letters are the next dead letters to send.
type Letters struct {
	Topic  string // of the policy
	Intent Intent
	List   []Letter
}

func (q *Queue) addLetter(e entry, reason deadletter.Reason, failure string) {
	e.reason, e.failure = reason, q.shorten(failure, api.MaxReasonBytes)
	q.letters.add(e, q.rejected)
	q.rejected++
}

// Letters returns the next dead letters. They include all unfinished letters of earlier calls, also on
// another leader. Call it between steps.
func (q *Queue) Letters() Letters {
	q.letters.resize()
	slices.SortFunc(q.letters.cache, compareEntries)
	ls := Letters{Topic: q.deadLetterTopic, Intent: q.intent}
	for _, e := range q.letters.cache[:min(len(q.letters.cache), maxLetters)] {
		ls.List = append(ls.List, Letter{e.offset, e.deliveries, e.reason, e.failure})
	}
	return ls
}

// FinishLetters finishes rejected records by offset, and replaces the intent. stored is false for a
// record that was deleted before its dead letter could be sent. Call it first in a step.
func (q *Queue) FinishLetters(stored map[int64]bool, next Intent) {
	q.intent = next
	q.letters.removeFunc(func(e *entry) bool {
		ok, finished := stored[e.offset]
		if ok {
			q.deadLetters++
		} else if finished {
			q.deleted++
		}
		return finished
	})
}
