package mq_test

import (
	"errors"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

func testDeliverAtArrives(t *testing.T, s *server) {
	name := s.topic(t, 1)
	at := time.Now().Add(time.Hour).Truncate(time.Second)
	must(t, s.producer(t, mq.ProducerConfig{Topic: name}).SendBatch(soon(t),
		&mq.Record{DeliverAt: at.Add(-time.Microsecond), Headers: []mq.Header{{Key: mq.HeaderDeliverAt, Value: []byte("5")}, {Key: "own"}}},
		&mq.Record{Headers: []mq.Header{{Key: mq.HeaderDeliverAt, Value: []byte("soon")}}}))
	got := take(t, s.consumer(t, mq.ConsumerConfig{Topics: []string{name}}), 2)
	if r := got[0]; !r.DeliverAt.Equal(at) || len(r.Headers) != 1 || r.Headers[0].Key != "own" {
		t.Errorf("got %v with %v, want %v", r.DeliverAt, r.Headers, at)
	}
	if r := got[1]; !r.DeliverAt.IsZero() || len(r.Headers) != 1 {
		t.Errorf("an invalid header became %v with %v", r.DeliverAt, r.Headers)
	}
}

func testDeliverAtAfterRetention(t *testing.T, s *server) {
	name := s.topic(t, 1)
	p := s.producer(t, mq.ProducerConfig{Topic: name})
	late := func() *mq.Record { return &mq.Record{DeliverAt: time.Now().AddDate(0, 0, 8)} }
	for round := range int64(2) { // before and after the producer knows the topic
		rs := []*mq.Record{{}, late(), {DeliverAt: time.Now().AddDate(0, 0, 6)}}
		failed, ok := errors.AsType[*mq.BatchError](p.SendBatch(soon(t), rs...))
		if !ok || len(failed.Unwrap()) != 1 || !errors.Is(failed.Errs[1], mq.ErrInvalidRecord) || rs[2].Offset != 2*round+1 {
			t.Fatalf("round %d: got %v, last offset %d", round, failed, rs[2].Offset)
		}
	}
	_, err := mq.NewAdmin(s.broker).AlterTopic(soon(t), name, map[string]string{mq.ConfigRetentionMs: "-1"}) // unnoticed by a client
	must(t, err)
	rs := []*mq.Record{late(), {}}
	must(t, p.SendBatch(soon(t), rs...))
	if rs[0].Offset != 4 || rs[1].Offset != 5 {
		t.Errorf("offsets %d and %d, want 4 and 5", rs[0].Offset, rs[1].Offset)
	}
	wantError(t, p.Send(soon(t), &mq.Record{DeliverAt: time.Unix(1<<60, 0)}), mq.ErrInvalidRecord)
}
