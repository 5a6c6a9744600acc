package wire

import (
	"errors"
	"testing"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/mqpb"
)

func TestAcks_InconsistentListsAreRefused(t *testing.T) {
	for name, damage := range map[string]func(*mqpb.Acks){
		"no offsets":      func(m *mqpb.Acks) { m.Offsets = nil },
		"no deliveries":   func(m *mqpb.Acks) { m.Deliveries = nil },
		"no types":        func(m *mqpb.Acks) { m.Types = nil },
		"no delays":       func(m *mqpb.Acks) { m.Delays = nil },
		"no sizes":        func(m *mqpb.Acks) { m.ReasonSizes = nil },
		"long reason":     func(m *mqpb.Acks) { m.ReasonSizes[0] = 1 << 31 },
		"split character": func(m *mqpb.Acks) { m.ReasonSizes[0] = 1 },
	} {
		m := encodeAcks([]api.Ack{{Reason: "€"}})
		damage(m)
		if _, err := decodeRequest(decodeAcquireRequest, &mqpb.AcquireRequest{Acks: m}); !errors.Is(err, mqerr.ErrInvalidRequest) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
