package groups

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
)

// The key of a config is 'c', length of the group id, group id, name. The value begins with a version.
const (
	configPrefix  = 'c'
	configVersion = 1
)

func configKey(group, name string) []byte {
	return append([]byte{configPrefix, byte(len(group))}, group+name...)
}

// ConfigureGroup changes the configs of a group, and returns them.
func (s Service) ConfigureGroup(ctx context.Context, req *api.ConfigureGroupRequest) (*api.ConfigureGroupResponse, error) {
	if err := checkGroupID(req.Group); err != nil {
		return nil, err
	}
	if err := group.CheckConfigs(req.Set, req.Reset); err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, err)
	}
	var shard *Shard
	var err error
	if req.ValidateOnly || len(req.Set)+len(req.Reset) == 0 {
		shard, err = s.catchUp(ctx, req.Group)
	} else {
		shard, err = s.configure(ctx, Configure{Group: req.Group, Set: req.Set, Reset: slices.Compact(slices.Sorted(slices.Values(req.Reset)))})
	}
	if err != nil {
		return nil, err
	}
	if shard == nil {
		return &api.ConfigureGroupResponse{}, nil
	}
	resp, err := shard.configs(req.Group)
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, shard.Raft.ReadError(err))
	}
	return resp, nil
}

// configure stores a change of configs, and returns the shard of the group.
func (s Service) configure(ctx context.Context, cmd Configure) (*Shard, error) {
	shard, err := s.shard(ctx, cmd.Group, true)
	if err != nil {
		return nil, err
	}
	if err = s.c.broker.Metadata().CheckFeature("a config of a group", feature.CommandLevel(uint8(command.ConfigureGroup))); err == nil {
		_, err = s.c.run(ctx, shard, command.ConfigureGroup, cmd)
	}
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", cmd.Group, err)
	}
	return shard, nil
}

func (t *tx) configure(c Configure) command.Result {
	for _, name := range c.Reset {
		t.batch.Delete(configKey(c.Group, name))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Set)) {
		t.batch.Set(configKey(c.Group, name), append([]byte{configVersion}, c.Set[name]...))
	}
	return command.Result{}
}

// configs reads the configs and the QueueID of a group.
func (s *Shard) configs(name string) (*api.ConfigureGroupResponse, error) {
	resp := &api.ConfigureGroupResponse{Configs: make(map[string]string)}
	header, exists, err := s.KV.Get(headerKey(name))
	if err != nil {
		return nil, err
	}
	if exists {
		state, _, err := group.DecodeHeader(header)
		if err != nil {
			return nil, err
		}
		resp.QueueID = state.Queue.ID
	}
	prefix := configKey(name, "")
	return resp, s.KV.Scan(prefix, func(key, value []byte) error {
		switch {
		case len(value) == 0 || value[0] < configVersion:
			return fmt.Errorf("%w: config without a version", mqerr.ErrCorruptLog)
		case value[0] > configVersion:
			return fmt.Errorf("%w: config of version %d", mqerr.ErrNewerFormat, value[0])
		}
		resp.Configs[string(key[len(prefix):])] = string(value[1:])
		return nil
	})
}
