package partition

import (
	"maps"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/queue"
)

// Queues returns the queue groups that have state in the partition. Do not change the result.
func (p *StateMachine) Queues() queue.Revisions {
	if all := p.queues.Load(); all != nil {
		return *all
	}
	return nil // not open
}

func (p *StateMachine) loadQueues() error {
	all, err := queue.LoadRevisions(p.Log)
	p.queues.Store(&all)
	return err
}

// changeQueue applies command.ChangeQueue. Result.Value is the new revision.
func (t *tx) changeQueue(h command.Header, body []byte) command.Result {
	if t.queues == nil {
		t.queues = maps.Clone(t.p.Queues())
	}
	revision, err := t.queues.Apply(t.batch, h.Index, body)
	return command.Result{Err: err, Value: revision}
}
