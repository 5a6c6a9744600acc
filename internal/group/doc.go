// Package group has the rules of consumer groups (KIP-848): which members there are, which
// partitions each member should read, and how partitions move between members. It does no
// I/O, starts no goroutine and reads no clock, so all of its rules can be tested alone.
//
// A State is immutable. Next takes it together with the latest events and the topics, and
// returns the next state and the responses to the heartbeats:
//
//	heartbeats, expiries ─► members ─► group epoch, target ─► reconciliation ─► responses
//	                        topics ────────▲
//
// All events that arrive together are one step, so many members that join together need
// only one new target.
//
// # How a partition moves
//
// When the members, their subscriptions or their topics change, the group epoch increases,
// and an assignor computes a new target. Each member learns its part from the response to
// its own heartbeat:
//
//	      not in the target       a heartbeat no longer owns it
//	held ────────────────► revoked ───────────────────────────► free
//	 ▲                        └── after RebalanceTimeout: the member is removed ──► free
//	 └── in the target of another member, at one of its heartbeats ────────────────┘
//
// At most one member holds a partition, also while it is revoked. A Tenure has the group
// epochs at which the partition was assigned and revoked. A heartbeat releases a partition
// only if its member epoch is not older than the revocation. So a delayed heartbeat, which
// the member sent before it got the partition, releases nothing. A commit is accepted if its
// member epoch is not older than the assignment of the partition (KIP-1251).
//
// Unlike in Kafka, a member gets free partitions before it has released its revoked ones,
// and a new group epoch that does not concern a member changes nothing that is stored for it.
//
// Members of a queue group share all partitions, so none moves: see Queue.
package group
