package fetch

import (
	"fmt"
	"slices"
	"sort"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

// splitLocked checks the batches of a response, adds them to the queue, and moves fetchAt
// after them. After an error, the batches before the corrupt one are in the queue.
func (s *Set) splitLocked(p *Partition, r *api.FetchResult) error {
	hidden := newAborted(s.cfg.Isolation, r.Aborted)
	before := p.fetchAt
	for rest := r.Batches; len(rest) > 0; {
		info, err := record.Parse(rest)
		if err != nil {
			return err
		}
		data := rest[:info.Size:info.Size]
		rest = rest[info.Size:]
		if err := record.CheckCRC(data); err != nil {
			return err
		}
		last := info.LastOffset()
		if info.LastOffsetDelta < 0 || last < info.BaseOffset || info.BaseOffset < 0 {
			return fmt.Errorf("%w: base offset %d, last offset delta %d", mqerr.ErrCorruptBatch, info.BaseOffset, info.LastOffsetDelta)
		}
		hide := hidden.hides(info)
		if last < p.fetchAt {
			continue // a response may begin before the requested offset
		}
		b := batch{data: data, next: last + 1, epoch: info.LeaderEpoch}
		if hide {
			b.data = nil
		}
		p.read.add(api.BatchEnd{NextOffset: b.next, LeaderEpoch: info.LeaderEpoch, CRC: record.CRC(data)})
		p.fetchAt = b.next
		s.enqueueLocked(p, b)
	}
	if len(r.Batches) > 0 && p.fetchAt == before {
		return fmt.Errorf("%w: the response ends before the requested offset", mqerr.ErrCorruptBatch)
	}
	return nil
}

// aborted finds the batches of aborted transactions in a response. KIP-98.
type aborted struct {
	ahead []api.AbortedTxn // those that begin later, by first offset
	now   map[int64]bool   // producers with an aborted transaction at this offset; nil for ReadUncommitted
}

func newAborted(isolation int8, txns []api.AbortedTxn) *aborted {
	if isolation != api.ReadCommitted {
		return &aborted{}
	}
	ahead := slices.Clone(txns)
	sort.Slice(ahead, func(i, j int) bool { return ahead[i].FirstOffset < ahead[j].FirstOffset })
	return &aborted{ahead: ahead, now: make(map[int64]bool)}
}

// hides reports whether the reader must skip a batch. Call it for each batch, in order.
func (a *aborted) hides(info record.Info) bool {
	for len(a.ahead) > 0 && a.ahead[0].FirstOffset <= info.LastOffset() {
		a.now[a.ahead[0].ProducerID] = true
		a.ahead = a.ahead[1:]
	}
	if info.Control {
		delete(a.now, info.ProducerID) // a control batch ends the transaction
		return true
	}
	return info.Transactional && a.now[info.ProducerID]
}
