package queues

import (
	"errors"
	"testing"
)

func TestDispatcher_StepLeavesLaterCallsToTheNextStep(t *testing.T) {
	var d dispatcher
	var abandoned, early, late call
	abandoned.abandoned.Store(true)
	err := errors.Join(d.enqueue(&abandoned), d.enqueue(&early))
	last := d.calls.Load()
	if err := errors.Join(err, d.enqueue(&late)); err != nil {
		t.Fatal(err)
	}
	if d.dequeue(&d.mu.acquires, last) != &early || d.dequeue(&d.mu.acquires, last) != nil || !d.hasCalls() {
		t.Error("the step did not take exactly the early call")
	}
}
