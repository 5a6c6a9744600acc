package mq_test

import (
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

// Programs may use the largest duration for "forever". Each setting must accept it, in process and
// over gRPC, without an overflow.
func TestConfig_LargestDurationMeansForever(t *testing.T) {
	eachDeployment(t, inMemory, func(t *testing.T, d deployment) {
		s := d.open(t, mq.BrokerConfig{RetentionInterval: math.MaxInt64, OffsetsRetention: math.MaxInt64, CloseTimeout: math.MaxInt64})
		for _, field := range durations(mq.ProducerConfig{}) {
			t.Run("producer "+field, func(t *testing.T) {
				cfg := mq.ProducerConfig{Topic: "t"}
				if field == "Linger" {
					cfg.DeliveryTimeout = -1
				}
				setForever(&cfg, field)
				send(t, s.producer(t, cfg), "record")
			})
		}
		for _, field := range durations(mq.ConsumerConfig{}) {
			if field == "SessionTimeout" || field == "RebalanceTimeout" || field == "LockTimeout" {
				continue // they have an upper bound, which the error names
			}
			t.Run("consumer "+field, func(t *testing.T) {
				cfg := mq.ConsumerConfig{Topics: []string{"t"}, GroupID: field}
				setForever(&cfg, field)
				take(t, s.consumer(t, cfg), 1)
				cfg.GroupID, cfg.Queue = "queue-"+field, true
				take(t, s.consumer(t, cfg), 1)
			})
		}
	})
}

func TestConfig_RejectsTimeoutWithoutUnit(t *testing.T) {
	t.Parallel()
	_, client := mq.ClientConfig{Brokers: []string{"a:1"}, Timeout: 10}.Complete()
	_, producer := mq.ProducerConfig{Timeout: 10}.Complete()
	_, consumer := mq.ConsumerConfig{Topics: []string{"t"}, Timeout: 10}.Complete()
	for _, err := range []error{client, producer, consumer} {
		if !errors.Is(err, mq.ErrInvalidConfig) || !strings.Contains(err.Error(), "timeout: 10ns is below 1ms; write a unit, as in 10 * time.Second") {
			t.Errorf("got %v", err)
		}
	}
}

// durations returns the names of the fields of type time.Duration.
func durations(cfg any) (names []string) {
	for _, f := range reflect.VisibleFields(reflect.TypeOf(cfg)) {
		if f.Type == reflect.TypeFor[time.Duration]() {
			names = append(names, f.Name)
		}
	}
	return names
}

func setForever(cfg any, field string) {
	reflect.ValueOf(cfg).Elem().FieldByName(field).SetInt(math.MaxInt64)
}
