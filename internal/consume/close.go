package consume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftmq/mq/internal/mqerr"
)

// BeginRead takes the right to read, which one caller has at a time. EndRead gives it
// back.
func (e *Engine) BeginRead() error {
	if e.Closing() {
		return mqerr.ErrClosed
	}
	select {
	case e.reading <- struct{}{}:
		return nil
	default:
		return fmt.Errorf("%w: another Run, Messages or Poll of this consumer is under way", mqerr.ErrInvalidRequest)
	}
}

// EndRead gives back the right to read. If Stop did not wait for the reader, the group is
// left now.
func (e *Engine) EndRead() {
	<-e.reading
	if e.ctx.Err() == nil {
		return
	}
	defer e.unregister()
	if e.member == nil && e.cfg.Queue == nil {
		return
	}
	select {
	case e.reading <- struct{}{}:
		_ = e.leaveGroup() // Run has returned the error of its last commit
		<-e.reading
	default: // Stop was faster
	}
}

// Closing reports whether no more records may be read.
func (e *Engine) Closing() bool { return e.reads.Err() != nil }

// ReadContext returns the ctx of a call that reads. It also ends when the consumer closes.
func (e *Engine) ReadContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return Bind(ctx, e.reads)
}

// HandlerContext returns the ctx of handlers. It ends SoftStopTimeout after ctx, when Stop
// waits no longer, or with the endpoint.
func (e *Engine) HandlerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	calls, end := Bind(context.WithoutCancel(ctx), e.handlers)
	calls, endFor := context.WithCancelCause(calls)
	unbind := context.AfterFunc(ctx, func() {
		soft := time.AfterFunc(e.cfg.SoftStopTimeout, func() { endFor(context.Cause(ctx)) }) // at once if negative
		context.AfterFunc(calls, func() { soft.Stop() })
	})
	return calls, func() { unbind(); endFor(nil); end() }
}

// Stop ends reading. The function that it returns waits for the reader until ctx ends,
// commits what is finished, and leaves the group: late says why handlers were cut off, err is
// the error of the last commit.
func (e *Engine) Stop() (finish func(context.Context) (late, err error)) {
	e.endReads()
	inHandler := e.cfg.InHandler()
	return func(ctx context.Context) (late, err error) {
		if inHandler {
			time.AfterFunc(e.cfg.SoftStopTimeout, e.endHandlers)
		} else {
			defer context.AfterFunc(ctx, e.endHandlers)()
		}
		switch {
		case e.closing.CompareAndSwap(false, true):
			if !inHandler {
				_, late = e.awaitReader(ctx)
			}
			e.end()
			e.loops.Wait()
			e.closeErr = e.finishClose()
			e.cfg.OnClose()
			if len(e.reading) == 0 {
				e.unregister() // else EndRead does
			}
			e.fromHandler = inHandler
			close(e.closed)
		case inHandler:
			return nil, nil // the first call waits for this handler
		default:
			<-e.closed
			if !e.fromHandler {
				break
			}
			ended, late := e.awaitReader(ctx) // which the first call did not
			if ended {
				err = e.leaveGroup()
			}
			return late, errors.Join(e.closeErr, err)
		}
		<-e.closed
		return late, e.closeErr
	}
}

// awaitReader waits until nobody reads any more, and reports whether that is so. Handlers
// that are still running when ctx ends get CloseTimeout to notice that their own ctx has
// ended.
func (e *Engine) awaitReader(ctx context.Context) (ended bool, late error) {
	select {
	case e.reading <- struct{}{}:
		<-e.reading
		return true, nil
	default:
	}
	select {
	case e.reading <- struct{}{}:
		<-e.reading
		return true, nil
	case <-ctx.Done():
	}
	e.endHandlers()
	patience := time.NewTimer(e.cfg.CloseTimeout)
	defer patience.Stop()
	select {
	case e.reading <- struct{}{}:
		<-e.reading
		ended = true
	case <-patience.C:
		e.log.Warn("a handler continues after its ctx has ended: the group is left when it returns", "group", e.cfg.GroupID)
	}
	return ended, mqerr.Ended(ctx)
}

// finishClose makes the last commit and leaves the group. If somebody still reads, the
// group is left in EndRead, as more records may be finished by then.
func (e *Engine) finishClose() error {
	select {
	case e.reading <- struct{}{}:
		defer func() { <-e.reading }()
		return e.leaveGroup()
	default:
		return e.LastCommit(context.Background())
	}
}

// leaveGroup makes the last commit and leaves the group. Nobody reads any more.
func (e *Engine) leaveGroup() error {
	if e.cfg.Queue != nil {
		return e.cfg.Queue.Close()
	}
	if e.member == nil {
		return e.LastCommit(context.Background())
	}
	return e.member.leaveGroup()
}

// LastCommit commits what is finished within CloseTimeout, even if ctx has ended. It
// does nothing if auto-commit is off.
func (e *Engine) LastCommit(ctx context.Context) error {
	if !e.cfg.commits() && e.cfg.Queue == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), e.cfg.CloseTimeout)
	defer cancel()
	if e.cfg.Queue != nil {
		return e.cfg.Queue.Drain(ctx)
	}
	return e.commitFinished(ctx)
}
