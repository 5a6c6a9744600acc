package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sort"
	"sync"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/mqpb"
	"github.com/raftmq/mq/transport/internal/wire"
)

// Produce sends a produce request. Requests are sent on one stream in the order of the calls. While
// MaxInFlight or MaxInFlightBytes is reached, Produce waits until ctx ends.
//
// If the stream fails, requests that were sent fail with ErrTimeout, and queued ones with
// ErrLeaderNotAvailable, in the order of the calls. The next call opens a new stream. If a request
// is too large for the broker, the error is ErrRecordTooLarge.
//
// done runs on one of the goroutines of the stream, or on that of the caller. It must not block,
// and must not call Produce.
func (c *Client) Produce(ctx context.Context, req *api.ProduceRequest, done func(*api.ProduceResponse, error)) {
	r := &produceCall{message: wire.EncodeProduceRequest(req), done: done}
	for _, p := range req.Partitions {
		if !utf8.ValidString(p.Topic) {
			done(nil, fmt.Errorf("%w: not UTF-8", mqerr.ErrInvalidTopic))
			return
		}
		r.bytes += len(p.Batch) + len(p.IDs)
	}
	if err := c.produce.enqueue(ctx, r); err != nil {
		done(nil, err)
	}
}

// produceClient is the client's end of the produce stream:
//
//	callers ──turn, budget──► queue ──send──► stream ──► broker
//	done ◄──────────────── clientStream.read ◄── stream ◄──
//
// The goroutine send runs until close. It opens a stream when there is a request, and starts its
// reader. It also fails requests, so that the order is kept.
type produceClient struct {
	client *Client
	budget *budget
	turn   chan struct{}     // capacity 1: a mutex for enqueue; close never releases it
	queue  chan *produceCall // capacity MaxInFlight; closed by close
	ctx    context.Context   // of every stream
	cancel context.CancelFunc
	sender sync.WaitGroup
}

// produceCall is a queued or sent request.
type produceCall struct {
	message *mqpb.ProduceRequest
	bytes   int
	done    func(*api.ProduceResponse, error)
}

func newProduceClient(c *Client) *produceClient {
	p := &produceClient{
		client: c,
		budget: newBudget(c.cfg.MaxInFlight, c.cfg.MaxInFlightBytes),
		turn:   make(chan struct{}, 1),
		queue:  make(chan *produceCall, c.cfg.MaxInFlight),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.sender.Go(p.send)
	return p
}

// close fails all requests in flight, and waits for sender and reader.
func (p *produceClient) close() {
	p.cancel()
	p.turn <- struct{}{} // enqueue adds nothing after this
	close(p.queue)
	p.sender.Wait()
}

// enqueue queues a request. It waits for earlier calls and for the budget.
func (p *produceClient) enqueue(ctx context.Context, r *produceCall) error {
	if err := mqerr.Ended(ctx); err != nil {
		return p.refused(err)
	}
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return p.refused(mqerr.Ended(ctx))
	case <-p.ctx.Done():
		return p.refused(mqerr.ErrClosed)
	}
	switch err := p.budget.acquire(ctx, p.ctx.Done(), r.bytes); {
	case errors.Is(err, errStopped):
		return p.refused(mqerr.ErrClosed)
	case err != nil:
		return p.refused(err)
	}
	p.queue <- r
	return nil
}

func (p *produceClient) refused(cause error) error {
	return fmt.Errorf("transport: produce to %s: not sent: %w", p.client.addr, cause)
}

// finish ends a queued request.
func (p *produceClient) finish(r *produceCall, res *api.ProduceResponse, err error) {
	p.budget.release(r.bytes)
	r.done(res, err)
}

// send is the sender goroutine; close ends it.
func (p *produceClient) send() {
	for r := range p.queue {
		s, err := p.open()
		if err != nil {
			p.fail(r, err)
			continue
		}
		unsent, err := s.sendUntilFailure(r)
		p.fail(unsent, err)
	}
}

// fail ends r, if it is not nil, and all queued requests. None of them was sent.
func (p *produceClient) fail(r *produceCall, err error) {
	if r != nil {
		p.finish(r, nil, err)
	}
	for range len(p.queue) {
		p.finish(<-p.queue, nil, err)
	}
}

// open opens a stream and waits for the headers of the broker.
func (p *produceClient) open() (*clientStream, error) {
	ctx, cancel := context.WithCancel(p.ctx)
	both := grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	opened, err := p.client.conn.NewStream(p.client.outgoing(ctx), &both, methodPrefix+"Produce", grpc.StaticMethod())
	if err == nil {
		stream := &grpc.GenericClientStream[mqpb.ProduceRequest, mqpb.ProduceResponse]{ClientStream: opened}
		header, _ := stream.Header()
		if header != nil {
			s := &clientStream{pipe: p, stream: stream, cancel: cancel, maxRequest: maxRequest(header), ended: make(chan struct{})}
			s.mu.unanswered = map[uint64]*produceCall{}
			go s.read()
			return s, nil
		}
		_, err = stream.Recv()
	}
	cancel()
	return nil, p.client.callError(context.Background(), err, false)
}

// clientStream is an open stream.
type clientStream struct {
	pipe       *produceClient
	stream     grpc.BidiStreamingClient[mqpb.ProduceRequest, mqpb.ProduceResponse]
	cancel     context.CancelFunc
	maxRequest int    // 0: unknown
	lastID     uint64 // newest correlation id; used only by the sender

	// ended is closed by the reader when the stream has ended; err is set before.
	ended chan struct{}
	err   error

	mu struct {
		sync.Mutex
		unanswered map[uint64]*produceCall
	}
}

// sendUntilFailure sends r and the queued requests until the stream fails. Then it ends all sent
// requests in order. It returns the request that was not sent, if any, and the error for it and all
// queued ones.
func (s *clientStream) sendUntilFailure(r *produceCall) (unsent *produceCall, err error) {
	unsent = s.sendAll(r)
	<-s.ended

	client := s.pipe.client
	outcome := wire.DecodeStatus(s.err) // an error of the broker means that it did not accept the remaining requests
	if outcome == nil {
		outcome = fmt.Errorf("%w: broker %s: %s", mqerr.ErrTimeout, client.addr, status.Convert(s.err).Message())
	}
	ids := slices.Collect(maps.Keys(s.mu.unanswered)) // no lock: the reader has ended
	sort.Slice(ids, func(i, j int) bool { return ids[i] < ids[j] })
	for _, id := range ids {
		s.pipe.finish(s.mu.unanswered[id], nil, outcome)
	}
	return unsent, client.callError(context.Background(), s.err, false)
}

// sendAll sends requests until the stream fails. If a request could not be sent, it returns that.
func (s *clientStream) sendAll(r *produceCall) (unsent *produceCall) {
	for open := true; open; {
		if n := proto.Size(r.message); s.maxRequest > 0 && n > s.maxRequest {
			s.pipe.finish(r, nil, fmt.Errorf("%w: request of %d bytes, broker %s takes %d",
				mqerr.ErrRecordTooLarge, n, s.pipe.client.addr, s.maxRequest))
		} else if !s.send(r, n) {
			return r
		}
		select {
		case r, open = <-s.pipe.queue:
		case <-s.ended:
			return nil
		}
	}
	return nil
}

// send sends a request. It returns false if the request was not sent. After that, the sender must
// end it.
func (s *clientStream) send(r *produceCall, size int) bool {
	s.lastID++
	id := s.lastID
	r.message.CorrelationId = id
	s.mu.Lock()
	s.mu.unanswered[id] = r
	s.mu.Unlock()
	if s.write(r.message, size) == nil {
		return true
	}
	return s.take(id) == nil
}

// write sends a message. It sends a large one in parts.
func (s *clientStream) write(m *mqpb.ProduceRequest, size int) error {
	if size <= partBytes {
		return s.stream.Send(m)
	}
	data, err := proto.Marshal(m)
	if err != nil {
		return s.stream.Send(m) // fails too, and ends the stream
	}
	for part := range slices.Chunk(data, partBytes) {
		if err := s.stream.Send(&mqpb.ProduceRequest{CorrelationId: m.CorrelationId, WholeBytes: uint32(len(data)), Part: part}); err != nil {
			return err
		}
	}
	return nil
}

// take removes and returns an unanswered request, nil if there is none with that id.
func (s *clientStream) take(id uint64) *produceCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.mu.unanswered[id]
	delete(s.mu.unanswered, id)
	return r
}

// read is the reader goroutine. It returns when the stream ends.
func (s *clientStream) read() {
	defer close(s.ended)
	defer s.cancel()
	for {
		m, err := s.stream.Recv()
		if errors.Is(err, io.EOF) {
			err = status.Error(codes.Unavailable, "the broker ended the stream")
		}
		if err != nil {
			s.err = err
			return
		}
		r := s.take(m.GetCorrelationId())
		if r == nil {
			s.err = status.Error(codes.Internal, "the broker answered an unknown request")
			return
		}
		if err := wire.DecodeError(m.GetError()); err != nil {
			s.pipe.finish(r, nil, err)
			continue
		}
		res, err := wire.DecodeProduceResponse(m)
		s.pipe.finish(r, res, err)
	}
}
