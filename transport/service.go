package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/mqpb"
	"github.com/raftmq/mq/transport/internal/wire"
)

// service returns the gRPC description of the service: the methods of wire.Methods, and Produce.
func (s *Server) service() *grpc.ServiceDesc {
	d := &grpc.ServiceDesc{
		ServiceName: serviceName,
		HandlerType: (*api.Broker)(nil),
		Streams: []grpc.StreamDesc{{
			StreamName:    "Produce",
			ServerStreams: true,
			ClientStreams: true,
			Handler: func(b any, stream grpc.ServerStream) error {
				return s.produce(b.(api.Broker), &grpc.GenericServerStream[mqpb.ProduceRequest, mqpb.ProduceResponse]{ServerStream: stream})
			},
		}},
		Metadata: mqpb.File_mq_v1_broker_proto.Path(),
	}
	for _, m := range wire.Methods() {
		info := &grpc.UnaryServerInfo{FullMethod: methodPrefix + m.Name}
		d.Methods = append(d.Methods, grpc.MethodDesc{
			MethodName: m.Name,
			Handler: func(b any, ctx context.Context, receive func(any) error, wrap grpc.UnaryServerInterceptor) (any, error) {
				q := m.NewRequest()
				if err := receive(q); err != nil {
					return nil, err
				}
				return wrap(ctx, q, info, func(ctx context.Context, q any) (any, error) {
					return s.answer(ctx, &m, b.(api.Broker), q)
				})
			},
		})
	}
	return d
}

// front returns an api.Broker that sees every call before b.
func (s *Server) front(b api.Broker) api.Broker {
	return api.FromHandler(func(ctx context.Context, call *api.Call, done func(any, error)) {
		switch q := call.Request.(type) {
		case *api.AcquireRequest:
			done(s.acquire(ctx, b, q))
			return
		case *api.FetchRequest:
			if most := s.cfg.MaxFetchBytes; q.MaxBytes <= 0 || q.MaxBytes > most {
				q.MaxBytes = most
			}
			answer := fetchedOf(ctx)
			q.Hold, q.Buffer = answer.Hold, answer.Buffer
		}
		call.To(ctx, b, done)
	})
}

const (
	// maxAcquireBytes limits AcquireRequest.MaxBytes. It is far below MaxFetchBytes, because each
	// request reserves so much until its locks are committed.
	maxAcquireBytes = 1 << 20
	// acquireWait limits the wait for memory, so that acknowledgements and renewals arrive in time.
	acquireWait = api.MinLockTimeout / 5
)

// acquire reserves memory for the response before the broker locks records. If there is no memory,
// the request only acknowledges records, and the member asks again.
func (s *Server) acquire(ctx context.Context, b api.Broker, q *api.AcquireRequest) (*api.AcquireResponse, error) {
	if !q.WantsRecords() {
		return b.Acquire(ctx, q)
	}
	if most := min(s.cfg.MaxFetchBytes, maxAcquireBytes); q.MaxBytes <= 0 || q.MaxBytes > most {
		q.MaxBytes = most
	}
	answer := fetchedOf(ctx)
	wait, cancel := context.WithTimeout(ctx, acquireWait)
	defer cancel()
	if answer.Hold(wait, q.MaxBytes) != nil {
		q.MaxRecords, q.Prefetch = 0, 0
		return b.Acquire(ctx, q)
	}
	a, err := b.Acquire(ctx, q)
	if err != nil {
		return nil, err
	}
	return a, answer.Hold(ctx, cap(a.Batch))
}

// answer handles a unary call. It converts errors of the broker to gRPC statuses.
func (s *Server) answer(ctx context.Context, m *wire.Method, b api.Broker, q any) (any, error) {
	end := s.meter.begin(m.Name)
	early, cancel := early(ctx, q)
	defer cancel()
	a, err := s.withinBounds(early, m, b, q)
	end(err)
	switch a.(type) {
	case *mqpb.FetchResponse, *mqpb.AcquireResponse:
		a = &leaving{a, fetchedOf(ctx)}
	}
	return a, wire.EncodeStatus(ctx, err)
}

// longPoll is a request that can wait for an event.
type longPoll interface{ GetMaxWait() *durationpb.Duration }

// early returns a context that ends a little before the client's deadline, so that the broker's
// answer, which has the reason, still arrives. A long poll keeps its full MaxWait.
func early(ctx context.Context, q any) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return ctx, func() {}
	}
	patience := time.Until(deadline)
	if poll, ok := q.(longPoll); ok {
		patience -= poll.GetMaxWait().AsDuration()
	}
	return context.WithDeadline(ctx, deadline.Add(-min(patience/10, time.Second)))
}

// withinBounds handles a request unless the large requests that are being handled use too much
// memory. A long poll can keep its request for a long time.
func (s *Server) withinBounds(ctx context.Context, m *wire.Method, b api.Broker, q any) (any, error) {
	if n := proto.Size(q.(proto.Message)); n > largeRequest {
		if err := s.takeLarge(n); err != nil {
			return nil, err
		}
		defer s.requests.Add(-int64(n))
	}
	if _, ok := q.(longPoll); !ok {
		return m.Serve(ctx, b, q)
	}
	ctx, cancel := s.untilDraining(ctx)
	defer cancel()
	a, err := m.Serve(ctx, b, q)
	if err != nil && errors.Is(context.Cause(ctx), errStopping) {
		err = errStopping
	}
	return a, err
}

// takeLarge reserves memory for a large request. After a success, the caller must subtract the
// bytes from s.requests later.
func (s *Server) takeLarge(bytes int) error {
	n := int64(bytes)
	if all := s.requests.Add(n); all > int64(s.cfg.MaxAnswerBytes) && all > n {
		s.requests.Add(-n)
		return fmt.Errorf("%w: %d bytes of large requests are being served", mqerr.ErrBusy, all-n)
	}
	return nil
}
