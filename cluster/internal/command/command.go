// Package command has the format of the commands in the raft logs, and their results. All state
// machines use the same header.
package command

import (
	"encoding/binary"
	"fmt"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// Kind is the type of a command. The numbers are part of the disk format and must never be reused.
// Each kind needs a feature level: see cluster/internal/feature/levels.txt.
type Kind uint8

const (
	BeginEpoch      Kind = 1 // the only command that all shards have
	Append          Kind = 2
	Trim            Kind = 3
	ExpireProducers Kind = 4
	Metadata        Kind = 5
	CommitOffsets   Kind = 6
	PurgeTopic      Kind = 7
	ChangeGroup     Kind = 8
	DeleteGroup     Kind = 9
	DeleteOffsets   Kind = 10
	ExpireGroup     Kind = 11
	AppendNew       Kind = 12 // Append of a batch that can't be a duplicate
	ForgetProducers Kind = 13 // ExpireProducers for producers that may still retry a batch
	AppendIDs       Kind = 14 // Append of a batch whose records have ids
	ExpireIDs       Kind = 15
	ChangeQueue     Kind = 16
	ConfigureGroup  Kind = 17
)

// HasRecords reports whether the command appends records.
func (k Kind) HasRecords() bool { return k == Append || k == AppendNew || k == AppendIDs }

// Header is the first part of every command. Everything that does not depend only on the log, such
// as the time, is chosen by the proposer and is part of the command.
type Header struct {
	Feature uint8 // feature level of the cluster
	Kind    Kind
	Epoch   int32 // leader epoch of the proposer
	ID      ID
	Time    int64 // stamp of the command, about the time in ms since 1970: see cluster/internal/age

	Index uint64 // in the raft log; not encoded
}

// ID identifies a command. With it, the proposer finds the caller that waits for the result.
type ID struct {
	Nonce uint64 // random, chosen at each start of a broker
	Seq   uint64
}

// HeaderSize is the size of an encoded Header.
const HeaderSize = 30

// Append appends the encoded header to dst. The body of the command follows it.
func (h Header) Append(dst []byte) []byte {
	dst = append(dst, h.Feature, byte(h.Kind))
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.Epoch))
	dst = binary.BigEndian.AppendUint64(dst, h.ID.Nonce)
	dst = binary.BigEndian.AppendUint64(dst, h.ID.Seq)
	return binary.BigEndian.AppendUint64(dst, uint64(h.Time))
}

// Parse splits a command into header and body. The body aliases cmd.
func Parse(cmd []byte) (Header, []byte, error) {
	if len(cmd) < HeaderSize {
		return Header{}, nil, fmt.Errorf("%w: command of %d bytes", mqerr.ErrCorruptLog, len(cmd))
	}
	return Header{
		Feature: cmd[0],
		Kind:    Kind(cmd[1]),
		Epoch:   int32(binary.BigEndian.Uint32(cmd[2:])),
		ID:      ID{Nonce: binary.BigEndian.Uint64(cmd[6:]), Seq: binary.BigEndian.Uint64(cmd[14:])},
		Time:    int64(binary.BigEndian.Uint64(cmd[22:])),
	}, cmd[HeaderSize:], nil
}

// Result is the result of a command.
type Result struct {
	Err      error // the reason why the state machine refused the command; the same on every replica
	Offset   int64 // base offset of an append, -1 if unknown
	LogStart int64 // log start offset of a partition
	Epoch    int32 // leader epoch in which the command was applied
	Value    any   // further results; the type depends on Kind
}

// Refused returns the result of a command that changed nothing.
func Refused(err error) Result { return Result{Err: err, Offset: -1} }

// Tx applies commands to a state machine, in one batch of the store.
type Tx interface {
	// Epoch returns the newest leader epoch.
	Epoch() int32
	BeginEpoch(epoch int32, feature uint8)
	Apply(h Header, body []byte) Result
	// Commit writes all changes and the index of the last command, and shows them to readers.
	Commit(applied uint64) error
	// Close frees the batch. Without Commit, it discards all changes.
	Close()
}

// keyEpoch is the key of the leader epoch in a storage.KV.
const keyEpoch = "epoch"

// LoadEpoch loads the leader epoch that StoreEpoch has stored, 0 if there is none.
func LoadEpoch(kv *storage.KV, epoch *int32) error {
	v, ok, err := kv.Get([]byte(keyEpoch))
	if err != nil || !ok {
		*epoch = 0
		return err
	}
	if len(v) != 4 {
		return fmt.Errorf("%w: epoch of %d bytes", mqerr.ErrCorruptLog, len(v))
	}
	*epoch = int32(binary.BigEndian.Uint32(v))
	return nil
}

// StoreEpoch stores a leader epoch.
func StoreEpoch(b *storage.KVBatch, epoch int32) {
	b.Set([]byte(keyEpoch), binary.BigEndian.AppendUint32(nil, uint32(epoch)))
}
