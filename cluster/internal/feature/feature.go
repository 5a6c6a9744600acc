// Package feature lets brokers of two versions of mq run in one cluster during an upgrade. All
// replicas of a shard must get the same state from its log. Therefore:
//
//   - A state machine depends only on its log. It does not repeat the checks of the proposer,
//     because limits and valid values differ between versions.
//   - levels.txt has the feature level of each command, each field of a command or of a stored
//     record, and each topic config. A new one needs a higher level than the last release has. No
//     broker proposes it before all brokers support that level.
//   - If a replica finds an unknown command, it stops applying its log. A newer version continues
//     from there.
package feature

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/raftmq/mq/internal/mqerr"
)

// Newest is the newest feature level that this build supports. The first byte of each command is
// the feature level of the cluster.
const Newest = 5

// BatchesInLog is the level from which brokers store large record batches only in the raft log.
// Older versions can't open their data directories.
const BatchesInLog = 3

// First is the level of a new cluster. It must never change, because every replica of the metadata
// starts with it.
const First = 1

// Unknown is the level of everything that levels.txt does not have. No cluster reaches it.
const Unknown = 255

// ErrNewer is the error for data of a newer version of mq that this version does not support.
var ErrNewer = fmt.Errorf("%w: written by a newer version of mq", mqerr.ErrUnsupportedVersion)

// Decode decodes the JSON of a command or a stored record. If there is an unknown field, the error
// is ErrNewer.
func Decode(b []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if err != nil && strings.Contains(err.Error(), "unknown field") { // encoding/json has no type for it
		return fmt.Errorf("%w: %w", ErrNewer, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", mqerr.ErrInternal, err)
	}
	return nil
}

//go:embed levels.txt
var levelsText string

var levels = parse(levelsText)

// table is the parsed levels.txt.
type table struct {
	lines    map[string]uint8
	commands [256]command
	// fields has the paths of fields that need a higher level than First, the listed values of
	// fields as path=value, and all parents of these paths.
	fields map[string]uint8
}

// command is a kind of command. If it is not in the table, its name is empty.
type command struct {
	name  string // first element of the paths of its fields
	level uint8
}

func parse(text string) *table {
	t := &table{lines: make(map[string]uint8), fields: make(map[string]uint8)}
	level := uint8(Unknown)
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 2 || words[0] == "#" {
			continue
		}
		if words[0] == "level" {
			level = number(words[1])
			continue
		}
		t.lines[strings.Join(words, " ")] = level
		switch path := words[1]; words[0] {
		case "command":
			t.commands[number(path)] = command{words[2], level}
		case "value":
			t.addPath(path)
			t.fields[path+"="+words[2]] = level
		case "field":
			if level > First {
				t.addPath(path)
				t.fields[path] = level
			}
		}
	}
	return t
}

// addPath adds the path of a field and its parents.
func (t *table) addPath(path string) {
	for ; path != ""; path = path[:max(strings.LastIndexByte(path, '.'), 0)] {
		t.fields[path] = max(t.fields[path], First)
	}
}

func number(s string) uint8 {
	n, err := strconv.ParseUint(s, 10, 8)
	if err != nil {
		return Unknown
	}
	return uint8(n)
}

// Levels returns the level of each line of levels.txt.
func Levels() map[string]uint8 { return levels.lines }

// CommandName returns the name of a kind of command, "" if it is unknown.
func CommandName(kind uint8) string { return levels.commands[kind].name }

// CommandLevel returns the level that a kind of command needs.
func CommandLevel(kind uint8) uint8 {
	if c := levels.commands[kind]; c.name != "" {
		return c.level
	}
	return Unknown
}

// FieldsLevel returns the level that the fields of a command need.
func FieldsLevel(kind uint8, command any) uint8 {
	return levels.ofField(CommandName(kind), reflect.ValueOf(command))
}

// TopicConfigLevel returns the level that a topic config needs: newest if levels.txt does not have it.
func TopicConfigLevel(name string, newest uint8) uint8 {
	if level, ok := levels.lines["config "+name]; ok {
		return level
	}
	return newest
}

func (t *table) ofField(path string, v reflect.Value) uint8 {
	level, ok := t.fields[path]
	if !ok {
		return First // with any value
	}
	switch v.Kind() { //nolint:exhaustive // other kinds have no levels
	case reflect.String:
		if of, ok := t.fields[path+"="+v.String()]; ok {
			return max(level, of)
		} else if level == First { // the field has a list of values, without this one
			return Unknown
		}
	case reflect.Pointer:
		return t.ofField(path, v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			level = max(level, t.ofField(path, v.Index(i)))
		}
	case reflect.Struct:
		for f, value := range v.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !value.IsZero() {
				level = max(level, t.ofField(path+"."+name, value))
			}
		}
	}
	return level
}
