package cluster

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/cluster/internal/groups"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/cluster/internal/partition"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/topic"
	"github.com/raftmq/mq/storage"
)

// fieldsOf lists the fields of a struct and of nested structs, by their JSON names.
func fieldsOf(path string, t reflect.Type) (lines []string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			lines = append(lines, fieldsOf(path, f.Type)...)
		case f.IsExported() && name != "-":
			at := path + "." + name
			lines = append(lines, fmt.Sprintf("field %s %s", at, wireType(f.Type)))
			lines = append(lines, fieldsOf(at, f.Type)...)
		}
	}
	return lines
}

// wireType names a type by its JSON encoding, not by its Go name.
func wireType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer:
		return wireType(t.Elem())
	case reflect.Slice:
		return "[]" + wireType(t.Elem())
	case reflect.Map:
		return fmt.Sprintf("map[%s]%s", wireType(t.Key()), wireType(t.Elem()))
	case reflect.Array:
		return t.String()
	default:
		return t.Kind().String()
	}
}

// sharedParts lists everything on which brokers of two versions must agree.
func sharedParts() (lines []string) {
	bodies := map[command.Kind]any{
		command.Metadata: metadata.Command{}, command.CommitOffsets: groups.CommitOffsets{}, command.ChangeGroup: groups.ChangeGroup{},
		command.DeleteGroup: groups.Delete{}, command.DeleteOffsets: groups.Delete{}, command.ExpireGroup: groups.Delete{},
		command.ConfigureGroup: groups.Configure{},
	}
	for k := range command.Kind(feature.Unknown) {
		if name := feature.CommandName(uint8(k)); name != "" {
			lines = append(lines, fmt.Sprintf("command %d %s", k, name))
		}
		if body := bodies[k]; body != nil {
			lines = append(lines, fieldsOf(feature.CommandName(uint8(k)), reflect.TypeOf(body))...)
		}
	}
	for _, o := range []metadata.ReplicaStep{metadata.AddReplica, metadata.ReplicaJoined, metadata.RemoveReplica, metadata.ReplicaRemoved, metadata.MoveReplica, metadata.PreferReplica} {
		lines = append(lines, "value metadata.change_replica.change "+string(o))
	}
	for name, record := range map[string]any{
		"global": metadata.Cluster{}, "broker": metadata.Broker{}, "topic": metadata.Topic{}, "meta": metadata.Shard{}, "group": metadata.GroupShard{},
	} {
		lines = append(lines, fieldsOf("stored."+name, reflect.TypeOf(record))...)
	}
	for name := range topic.Known {
		lines = append(lines, "config "+name)
	}
	// Constants that influence a state machine, or the initial state of a cluster.
	for name, value := range map[string]any{
		"producerWindow": partition.ProducerWindow, "maxProducers": partition.MaxProducers, "producerGrace": partition.ProducerGrace,
		"metaShard": metadata.ShardID, "firstGroup": metadata.FirstGroupShardID, "groupSlots": metadata.GroupShardCount, "firstPartition": metadata.FirstPartitionShardID,
		"feature.First": feature.First, "headerSize": command.HeaderSize, "offsetRecordVersion": groups.OffsetVersion,
		"storage.FormatVersion": storage.FormatVersion, "storage.DirFormat": storage.DirFormat, "first.shard": metadata.NewState().NextShard, "first.producer": metadata.NewState().NextProducerID,
	} {
		lines = append(lines, fmt.Sprintf("constant %s %v", name, value))
	}
	return lines
}

// Brokers of two versions work together during an upgrade. So everything new needs a feature level
// that the older version does not have.
func TestFeature_TableHasEveryPart(t *testing.T) {
	t.Parallel()
	parts, table := sharedParts(), feature.Levels()
	slices.Sort(parts)
	for _, part := range parts {
		if _, ok := table[part]; !ok {
			t.Errorf("not in internal/feature/levels.txt: %s\n\tgive it a level above that of the last release, and Newest too", part)
		}
	}
	for _, part := range slices.Sorted(maps.Keys(table)) {
		if !slices.Contains(parts, part) {
			t.Errorf("brokers of an older version still use: %s", part)
		}
		if level := table[part]; level < feature.First || level > feature.Newest {
			t.Errorf("of level %d, but this version knows only %d: %s", level, feature.Newest, part)
		}
	}
}

func TestFeature_NewPartIsNotProposedBeforeAllBrokersKnowIt(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{})
	if err := feature.MayPropose(n.meta.State().FeatureLevel, "it", feature.Newest+1); !errors.Is(err, mqerr.ErrUnsupportedVersion) {
		t.Errorf("a broker proposes what it does not know: %v", err)
	}
	for k := range command.Kind(feature.Unknown) {
		if level := feature.CommandLevel(uint8(k)); (level == feature.Unknown) != (feature.CommandName(uint8(k)) == "") {
			t.Errorf("command %d needs level %d", k, level)
		}
	}
}
