//go:build unix

package outbox

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

func TestWrite_PublishesOnlyIfTransactionCommits(t *testing.T) {
	eachDatabase(t, func(f *fixture) {
		f.open()
		f.write("a", "b")
		must(f, f.begin(f.records("rolled back")...).Rollback())
		f.write("c")
		f.drain()
		f.expect("a", "b", "c")
	})
}

func TestWrite_PreservesRecords(t *testing.T) {
	eachDatabase(t, func(f *fixture) {
		f.open()
		want := []*mq.Record{
			{},
			{Key: []byte{}, Value: []byte{}},
			{Key: []byte{0, 0xff}, Value: make([]byte, MaxRecordBytes-2)},
			{Headers: []mq.Header{{Key: "a\x00é"}, {Key: "b", Value: []byte{}}, {Key: "b", Value: []byte{0xff}}}},
		}
		for i, r := range want {
			r.Topic, r.Timestamp = f.topic, time.UnixMilli(int64(i))
		}
		must(f, f.begin(want...).Commit())
		f.drain()
		got := f.read()
		for i, w := range want {
			g := got[i]
			w.Headers = append(w.Headers, mq.Header{Key: HeaderID, Value: g.Header(HeaderID)})
			if !reflect.DeepEqual([]any{g.Key, g.Value, g.Headers}, []any{w.Key, w.Value, w.Headers}) || !g.Timestamp.Equal(w.Timestamp) {
				f.Errorf("record %d has changed: %#v, %d bytes, %v, %v", i, g.Key, len(g.Value), g.Headers, g.Timestamp)
			}
		}
	})
}

func TestWrite_KeepsDeliverAt(t *testing.T) {
	eachDatabase(t, func(f *fixture) {
		f.open()
		at := time.Now().Add(time.Hour).Truncate(time.Second)
		must(f, f.begin(&mq.Record{Topic: f.topic, DeliverAt: at.Add(-time.Microsecond)}).Commit())
		f.drain()
		if got := f.read()[0].DeliverAt; !got.Equal(at) {
			f.Errorf("DeliverAt is %v, want %v", got, at)
		}
	})
}

func TestWrite_GivesForwardedRecordNewID(t *testing.T) {
	eachDatabase(t, func(f *fixture) {
		f.open()
		must(f, f.begin(&mq.Record{Topic: f.topic, Headers: []mq.Header{{Key: HeaderID, Value: []byte("old")}}}).Commit())
		f.drain()
		if h := f.read()[0].Headers; len(h) != 1 || string(h[0].Value) == "old" {
			f.Errorf("headers: %v", h)
		}
	})
}

func TestWrite_WritesNothingForBadInput(t *testing.T) {
	eachDatabase(t, func(f *fixture) {
		tx := f.begin()
		for i, c := range []struct {
			record *mq.Record
			want   error
		}{
			{nil, mq.ErrInvalidRecord},
			{&mq.Record{Topic: "t", ID: "order-1"}, mq.ErrInvalidRecord},
			{&mq.Record{}, mq.ErrInvalidTopic},
			{&mq.Record{Topic: "a b"}, mq.ErrInvalidTopic},
			{&mq.Record{Topic: "t", Headers: []mq.Header{{Key: "\xff"}}}, mq.ErrInvalidRecord},
			{&mq.Record{Topic: "t", Value: make([]byte, MaxRecordBytes+1)}, mq.ErrRecordTooLarge},
			{&mq.Record{Topic: "t", Headers: make([]mq.Header, MaxRecordBytes/headerOverhead+1)}, mq.ErrRecordTooLarge},
		} {
			if err := Write(f.Context(), tx, &mq.Record{Topic: "t"}, c.record); !errors.Is(err, c.want) {
				f.Errorf("case %d: %v, want %v", i, err, c.want)
			}
		}
		must(f, tx.Commit())
		if n := f.count("mq_outbox"); n != 0 {
			f.Errorf("%d rows were written", n)
		}
		if err := Write(f.Context(), nil); !errors.Is(err, mq.ErrInvalidRequest) {
			f.Errorf("without a transaction: %v", err)
		}
	})
}
