package group

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
)

// The configs of a group, with Kafka's names.
const (
	configReset      = "share.auto.offset.reset"
	configLock       = "share.record.lock.duration.ms"
	configDeliveries = "share.delivery.count.limit"
)

// DefaultConfigs returns all configs of a group with their defaults, which are those of Kafka.
func DefaultConfigs() map[string]string {
	return map[string]string{configReset: "latest", configLock: "30000", configDeliveries: "5"}
}

// ShareConfig has the settings of Kafka's share consumers. Unlike other queue members, they can't send
// settings with their requests.
type ShareConfig struct {
	Policy api.QueuePolicy
	Start  api.QueueStart
}

// ParseConfigs applies configs to the defaults. It ignores unknown names, which a newer version may have
// stored. Errors: ErrInvalidConfig.
func ParseConfigs(configs map[string]string, now time.Time) (ShareConfig, error) {
	all := DefaultConfigs()
	maps.Copy(all, configs)
	lock, err := parseNumber(all, configLock, api.MinLockTimeout.Milliseconds(), api.MaxLockTimeout.Milliseconds())
	if err != nil {
		return ShareConfig{}, err
	}
	deliveries, err := parseNumber(all, configDeliveries, 1, math.MaxInt16)
	if err != nil {
		return ShareConfig{}, err
	}
	start, err := parseReset(all[configReset], now)
	return ShareConfig{
		Policy: api.QueuePolicy{LockTimeout: time.Duration(lock) * time.Millisecond, MaxAttempts: int32(deliveries), Unordered: true},
		Start:  api.QueueStart{Committed: true, Timestamp: start},
	}, err
}

// maxConfigValue is the longest value of a config, in bytes.
const maxConfigValue = 64

// CheckConfigs checks a change of configs. Errors: ErrInvalidConfig.
func CheckConfigs(set map[string]string, reset []string) error {
	known := DefaultConfigs()
	for _, name := range append(slices.Sorted(maps.Keys(set)), reset...) {
		if _, ok := known[name]; !ok {
			return fmt.Errorf("%w: groups have no config %.100q, only %q", mqerr.ErrInvalidConfig, name, slices.Sorted(maps.Keys(known)))
		}
		if len(set[name]) > maxConfigValue {
			return fmt.Errorf("%w: %s: at most %d bytes", mqerr.ErrInvalidConfig, name, maxConfigValue)
		}
	}
	_, err := ParseConfigs(set, time.Time{})
	return err
}

func parseNumber(configs map[string]string, name string, least, most int64) (int64, error) {
	n, err := strconv.ParseInt(configs[name], 10, 64)
	if err != nil || n < least || n > most {
		return 0, fmt.Errorf("%w: %s=%q, want %d to %d", mqerr.ErrInvalidConfig, name, configs[name], least, most)
	}
	return n, nil
}

// byDuration matches a duration of ISO 8601 in days, hours, minutes and seconds. KIP-1106.
var byDuration = regexp.MustCompile(`^by_duration:P\B(?:(\d+)D)?(?:T\B(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d+)?)S)?)?$`)

// parseReset returns a value for api.QueueStart.Timestamp.
func parseReset(value string, now time.Time) (int64, error) {
	switch value {
	case "earliest":
		return api.EarliestTimestamp, nil
	case "latest":
		return api.LatestTimestamp, nil
	}
	parts := byDuration.FindStringSubmatch(value)
	if parts == nil {
		return 0, fmt.Errorf("%w: %s=%q, want earliest, latest, or a duration like by_duration:P1DT12H", mqerr.ErrInvalidConfig, configReset, value)
	}
	ms := float64(now.UnixMilli())
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		n, _ := strconv.ParseFloat(parts[i+1], 64) // 0 if the part is missing
		ms -= n * float64(unit.Milliseconds())
	}
	return int64(max(ms, 0)), nil
}
