package wire

import (
	"bytes"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/raftmq/mq/transport/internal/mqpb"
)

// Answers to fetches are nearly all record batches, which package proto copies when it encodes and
// when it decodes. The functions here encode and decode the same messages without that.

// Field numbers of FetchResponse and FetchResult.
const (
	partitionsField = 1
	batchesField    = 7
)

// batchField is the field number of AcquireResponse.batch.
const batchField = 2

// MarshalAcquireResponse encodes an answer. The result refers to the record batch, and its last buffer
// has the other fields.
func MarshalAcquireResponse(m *mqpb.AcquireResponse) (mem.BufferSlice, error) {
	batch := m.Batch
	m.Batch = nil
	rest, err := proto.Marshal(m)
	m.Batch = batch
	head := protowire.AppendVarint(protowire.AppendTag(nil, batchField, protowire.BytesType), uint64(len(batch)))
	return mem.BufferSlice{mem.SliceBuffer(head), mem.SliceBuffer(batch), mem.SliceBuffer(rest)}, err
}

// MarshalFetchResponse encodes an answer. The result refers to the record batches.
func MarshalFetchResponse(m *mqpb.FetchResponse) (data mem.BufferSlice, err error) {
	var head []byte // what comes before the next batches
	for _, p := range m.GetPartitions() {
		batches := p.Batches
		p.Batches = nil
		size := proto.Size(p)
		if len(batches) > 0 {
			size += protowire.SizeTag(batchesField) + protowire.SizeBytes(len(batches))
		}
		head = protowire.AppendTag(head, partitionsField, protowire.BytesType)
		head = protowire.AppendVarint(head, uint64(size))
		head, err = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(head, p)
		p.Batches = batches
		if err != nil {
			return nil, err
		}
		if len(batches) > 0 {
			head = protowire.AppendTag(head, batchesField, protowire.BytesType)
			head = protowire.AppendVarint(head, uint64(len(batches)))
			data = append(data, mem.SliceBuffer(head), mem.SliceBuffer(batches))
			head = head[len(head):]
		}
	}
	return append(data, mem.SliceBuffer(head)), nil
}

// UnmarshalFetchResponse decodes an answer into an empty message. Partitions with at least a quarter of
// data refer to it. Others have a copy, because a consumer may keep them for long, and all of data with
// them.
func UnmarshalFetchResponse(data []byte, m *mqpb.FetchResponse) error {
	partitions, rest, err := cut(data, partitionsField)
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(rest, m); err != nil {
		return err
	}
	m.Partitions = make([]*mqpb.FetchResult, len(partitions))
	for i, partition := range partitions {
		p := &mqpb.FetchResult{}
		m.Partitions[i] = p
		batches, rest, err := cut(partition, batchesField)
		if err != nil {
			return err
		}
		if err := proto.Unmarshal(rest, p); err != nil {
			return err
		}
		if len(batches) > 0 {
			p.Batches = batches[len(batches)-1] // as package proto does
			if len(p.Batches) < len(data)/4 {
				p.Batches = bytes.Clone(p.Batches)
			}
		}
	}
	return nil
}

// cut splits a message into the values of a field, which has bytes or messages, and the other fields.
func cut(message []byte, field protowire.Number) (values [][]byte, rest []byte, err error) {
	for len(message) > 0 {
		number, kind, tag := protowire.ConsumeTag(message)
		if tag < 0 {
			return nil, nil, protowire.ParseError(tag)
		}
		size := protowire.ConsumeFieldValue(number, kind, message[tag:])
		if size < 0 {
			return nil, nil, protowire.ParseError(size)
		}
		if number == field && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message[tag:])
			values = append(values, value[:len(value):len(value)])
		} else {
			rest = append(rest, message[:tag+size]...)
		}
		message = message[tag+size:]
	}
	return values, rest, nil
}
