// Package queue has the rules and the stored state of a queue group in one partition (KIP-932). It
// reads the store, but starts no goroutine and reads no clock.
//
// Only the leader runs these rules. It gathers requests into a step, and replicates the pairs that the
// step has changed as one Change. So followers decode no records, and the rules may differ between
// versions of mq.
//
//	log ──┬────────────► key is free? ── yes ─────────────► locked ──► accepted
//	      └─► delayed ──►     │ no                          ▲ │  └───► rejected ──► dead letter
//	                          └─► blocked ──► retries ──────┘ │
//	                                             ▲────────────┘ released, or the lock has expired
//
// A cursor runs through the log. A record before the cursor is finished unless a pair names it:
//
//	h                    header: cursor, policy, totals
//	l/id                 up to 64 locks of a member
//	d/time/offset        a delayed record, by its DeliverAt
//	r/time/offset        a record that waits for a retry, or whose key has become free
//	s/time/offset        the same for a suspect: see api.Delivery.Suspect
//	x/number/offset      a rejected record whose dead letter is not stored yet
//	k/key                the key is taken; range of the numbers of its blocked records
//	b/key/number         a blocked record
//
// Records in l, r and s have taken their key. A key is a hash: a collision only orders two records that
// need no order. Memory holds the locks, and the first few thousand pairs of d, r, s, x and k.
package queue
