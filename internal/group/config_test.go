package group_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
)

func TestConfigs_Start(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]int64{
		"earliest": api.EarliestTimestamp, "latest": api.LatestTimestamp,
		"by_duration:PT1.5S": 1e9 - 1500, "by_duration:P1DT1H1M": 1e9 - 90_060_000, "by_duration:P99999999999999999999D": 0,
	} {
		c, err := group.ParseConfigs(map[string]string{"share.auto.offset.reset": value, "newer": "x"}, time.UnixMilli(1e9))
		if err != nil || c.Start.Timestamp != want {
			t.Errorf("%s: %+v, %v", value, c, err)
		}
	}
}

func TestConfigs_RefusesBadValues(t *testing.T) {
	t.Parallel()
	for name, values := range map[string][]string{
		"share.auto.offset.reset":       {"", "none", "by_duration:P", "by_duration:PT", "by_duration:-PT1S", "by_duration:1h"},
		"share.record.lock.duration.ms": {"999", "43200001", "1s"},
		"share.delivery.count.limit":    {"0", "32768", strings.Repeat("0", 100) + "1"},
		"unknown":                       {"1"},
	} {
		for _, value := range values {
			if err := group.CheckConfigs(map[string]string{name: value}, nil); !errors.Is(err, mqerr.ErrInvalidConfig) {
				t.Errorf("%s=%s: %v", name, value, err)
			}
		}
	}
}
