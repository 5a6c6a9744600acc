package transport

import (
	"context"

	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"

	"github.com/raftmq/mq/transport/internal/answers"
	"github.com/raftmq/mq/transport/internal/mqpb"
	"github.com/raftmq/mq/transport/internal/wire"
)

// fetchLimit limits the memory for answers to fetches over gRPC. Only grpc knows when an answer was
// sent: it queues answers, whether the client reads them or not, and the call ends before. So the
// last buffer of an answer reports when it is free. fetchLimit is also a stats.Handler, to learn about
// calls and connections that end without that.
type fetchLimit struct{ *answers.Limit }

// largest is the largest answer that a broker should read. A connection has room for two.
func (s fetchLimit) largest() int { return max(s.Share()/2, 1) }

// fetched is the answer to one Fetch or Acquire.
type fetched struct{ *answers.Answer }

// leaving is an answer on its way to the codec.
type leaving struct {
	message any // *mqpb.FetchResponse or *mqpb.AcquireResponse
	fetched
}

// minCounted is the least capacity of a buffer whose uses grpc counts.
const minCounted = 2 << 10

// marshal encodes the answer. Its last buffer reports when grpc has sent it, or dropped it.
func (l *leaving) marshal() (data mem.BufferSlice, err error) {
	switch m := l.message.(type) {
	case *mqpb.FetchResponse:
		data, err = wire.MarshalFetchResponse(m)
	case *mqpb.AcquireResponse:
		data, err = wire.MarshalAcquireResponse(m)
	}
	if err != nil {
		l.Free()
		return nil, err
	}
	last := len(data) - 1
	end := append(make([]byte, 0, minCounted), data[last].ReadOnlyData()...)
	data[last] = mem.NewBuffer(&end, l.fetched)
	l.Send()
	return data, nil
}

// Get implements mem.BufferPool. It is not called.
func (a fetched) Get(int) *[]byte { return new([]byte) }

// Put implements mem.BufferPool. It is called when grpc no longer uses the answer.
func (a fetched) Put(*[]byte) {
	a.Reuse()
	a.Free()
}

// Context keys.
type (
	connectionKey struct{}
	fetchedKey    struct{}
)

// fetchedOf returns the answer to the fetch of ctx.
func fetchedOf(ctx context.Context) fetched {
	a, _ := ctx.Value(fetchedKey{}).(fetched)
	return a
}

// TagConn implements stats.Handler.
func (s fetchLimit) TagConn(ctx context.Context, info *stats.ConnTagInfo) context.Context {
	var conn answers.Conn
	if addr, ok := info.RemoteAddr.(connAddr); ok {
		conn = addr.conn
	}
	return context.WithValue(ctx, connectionKey{}, s.Connect(conn))
}

// TagRPC implements stats.Handler.
func (s fetchLimit) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	to, ok := ctx.Value(connectionKey{}).(*answers.Connection)
	if !ok || info.FullMethodName != methodPrefix+"Fetch" && info.FullMethodName != methodPrefix+"Acquire" {
		return ctx
	}
	return context.WithValue(ctx, fetchedKey{}, fetched{to.Answer()})
}

// HandleRPC implements stats.Handler.
func (s fetchLimit) HandleRPC(ctx context.Context, event stats.RPCStats) {
	a := fetchedOf(ctx)
	if a.Answer == nil {
		return
	}
	switch event.(type) {
	case *stats.OutPayload: // it is queued, or dropped silently if the client has gone
		if ctx.Err() != nil {
			a.Free()
		}
	case *stats.End:
		if !a.Sending() {
			a.Free()
		}
	}
}

// HandleConn implements stats.Handler.
func (s fetchLimit) HandleConn(ctx context.Context, event stats.ConnStats) {
	if to, ok := ctx.Value(connectionKey{}).(*answers.Connection); ok {
		if _, ended := event.(*stats.ConnEnd); ended {
			to.End()
		}
	}
}
