package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/topic"
)

// kafkaConfigs has the configs of topics in Kafka 4.4 that brokers here do not have, with their
// defaults. They tune how Kafka stores records, which is different here. Programs set some of them
// when they create a topic, so they are accepted without effect.
var kafkaConfigs = map[string]string{
	"compression.gzip.level":                  "-1",
	"compression.lz4.level":                   "9",
	"compression.type":                        "producer",
	"compression.zstd.level":                  "3",
	"delete.retention.ms":                     "86400000",
	"errors.deadletterqueue.group.enable":     "false",
	"file.delete.delay.ms":                    "60000",
	"flush.messages":                          "9223372036854775807",
	"flush.ms":                                "9223372036854775807",
	"follower.replication.throttled.replicas": "",
	"index.interval.bytes":                    "4096",
	"leader.replication.throttled.replicas":   "",
	"local.retention.bytes":                   "-2",
	"local.retention.ms":                      "-2",
	"max.compaction.lag.ms":                   "9223372036854775807",
	"max.decompressed.message.bytes":          "2147483639",
	"message.timestamp.after.max.ms":          "9223372036854775807",
	"message.timestamp.before.max.ms":         "9223372036854775807",
	"min.cleanable.dirty.ratio":               "0.5",
	"min.compaction.lag.ms":                   "0",
	"min.insync.replicas":                     "1",
	"preallocate":                             "false",
	"remote.copy.lag.bytes":                   "-1",
	"remote.copy.lag.ms":                      "0",
	"remote.log.copy.disable":                 "false",
	"remote.log.delete.on.disable":            "false",
	"remote.storage.enable":                   "false",
	"segment.bytes":                           "1073741824",
	"segment.index.bytes":                     "10485760",
	"segment.jitter.ms":                       "0",
	"segment.ms":                              "604800000",
	"unclean.leader.election.enable":          "false",
}

// supportedConfigs returns the configs that the broker has. Of the others, it accepts those of Kafka.
// The default of cleanup.policy is left out, because brokers of an older version do not know it.
func supportedConfigs(configs map[string]string) (map[string]string, error) {
	out := make(map[string]string)
	for name, value := range configs {
		if _, ignored := kafkaConfigs[name]; ignored {
			if name == "compression.type" && value != "producer" {
				return nil, fmt.Errorf("%w: compression.type=%s: records keep the compression of the producer", mqerr.ErrInvalidConfig, value)
			}
			continue
		}
		if name == topic.CleanupPolicy && value == "delete" {
			continue
		}
		out[name] = value
	}
	return out, nil
}

// config is a config of a topic, a group or a broker.
type config struct {
	name, value string
	given       bool // by a user
	readOnly    bool
}

func (c *config) source() kmsg.ConfigSource {
	if c.given {
		return kmsg.ConfigSourceDynamicTopicConfig
	}
	return kmsg.ConfigSourceDefaultConfig
}

// topicConfigs returns all configs that Kafka has, by name.
func topicConfigs(t *api.TopicInfo) []config {
	all := maps.Clone(kafkaConfigs)
	all[topic.CleanupPolicy] = "delete"
	maps.Copy(all, t.Configs)
	var out []config
	for _, name := range slices.Sorted(maps.Keys(all)) {
		_, ignored := kafkaConfigs[name]
		out = append(out, config{name: name, value: all[name], readOnly: ignored, given: t.Settings != nil && slices.Contains(t.Settings.Configs, name)})
	}
	return out
}

// groupConfigs returns all configs of a group, by name.
func groupConfigs(set map[string]string) (out []config) {
	all := group.DefaultConfigs()
	maps.Copy(all, set)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		_, given := set[name]
		out = append(out, config{name: name, value: all[name], given: given})
	}
	return out
}

// brokerConfigs has configs of brokers that tools read.
func brokerConfigs(id string) []config {
	return []config{
		{name: "broker.id", value: id, readOnly: true},
		{name: "compression.type", value: "producer", readOnly: true},
		{name: "message.max.bytes", value: fmt.Sprint(topic.Default().MaxMessageBytes), readOnly: true},
		{name: "min.insync.replicas", value: "1", readOnly: true},
		{name: "node.id", value: id, readOnly: true},
	}
}

func (s *Server) describeConfigs(ctx context.Context, _ *client, q *kmsg.DescribeConfigsRequest) kmsg.Response {
	forward, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	answer := &kmsg.DescribeConfigsResponse{}
	type resource struct {
		kind kmsg.ConfigResourceType
		name string
	}
	for _, r := range unique(q.Resources, func(r kmsg.DescribeConfigsRequestResource) resource { return resource{r.ResourceType, r.ResourceName} }) {
		out := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		var configs []config
		var err error
		switch r.ResourceType {
		case kmsg.ConfigResourceTypeTopic:
			var t *api.TopicInfo
			if t, err = s.topic(ctx, &r.ResourceName, [16]byte{}); err == nil {
				configs = topicConfigs(t)
			}
		case kmsg.ConfigResourceTypeBroker:
			configs = brokerConfigs(r.ResourceName)
		case kmsg.ConfigResourceTypeGroupConfig:
			var g *api.ConfigureGroupResponse
			if g, err = s.configureGroup(forward, &api.ConfigureGroupRequest{Group: r.ResourceName}); err == nil {
				configs = groupConfigs(g.Configs)
			}
		default: // clients and loggers have none
		}
		out.ErrorCode, out.ErrorMessage = codeOf(err), messageOf(err)
		for _, c := range configs {
			if r.ConfigNames == nil || slices.Contains(r.ConfigNames, c.name) {
				out.Configs = append(out.Configs, encodeConfig(&c, r.ResourceType))
			}
		}
		answer.Resources = append(answer.Resources, out)
	}
	return answer
}

func encodeConfig(c *config, of kmsg.ConfigResourceType) kmsg.DescribeConfigsResponseResourceConfig {
	out := kmsg.NewDescribeConfigsResponseResourceConfig()
	out.Name, out.Value, out.ReadOnly, out.IsDefault, out.Source = c.name, &c.value, c.readOnly, !c.given, c.source()
	if of == kmsg.ConfigResourceTypeBroker {
		out.IsDefault, out.Source = false, kmsg.ConfigSourceStaticBrokerConfig
	}
	if of == kmsg.ConfigResourceTypeGroupConfig && c.given {
		out.Source = kmsg.ConfigSourceGroupConfig
	}
	out.ConfigType = configType(c)
	return out
}

func configType(c *config) kmsg.ConfigType {
	switch {
	case c.value == "true" || c.value == "false":
		return kmsg.ConfigTypeBoolean
	case strings.HasSuffix(c.name, ".policy") || strings.HasSuffix(c.name, ".replicas"):
		return kmsg.ConfigTypeList
	case strings.HasSuffix(c.name, ".ratio"):
		return kmsg.ConfigTypeDouble
	case strings.HasSuffix(c.name, ".type") || strings.HasSuffix(c.name, ".reset"):
		return kmsg.ConfigTypeString
	}
	return kmsg.ConfigTypeLong
}

// alterConfigs replaces all configs of topics.
func (s *Server) alterConfigs(ctx context.Context, _ *client, q *kmsg.AlterConfigsRequest) kmsg.Response {
	answer := &kmsg.AlterConfigsResponse{}
	for _, r := range q.Resources {
		set := make(map[string]string)
		for _, c := range r.Configs {
			if c.Value != nil {
				set[c.Name] = *c.Value
			}
		}
		t, err := s.topicToAlter(ctx, r.ResourceType, r.ResourceName)
		if err == nil {
			var reset []string
			for _, c := range topicConfigs(t) {
				if _, kept := set[c.name]; c.given && !kept {
					reset = append(reset, c.name)
				}
			}
			err = s.alterTopic(ctx, r.ResourceName, set, reset, q.ValidateOnly)
		}
		answer.Resources = append(answer.Resources, kmsg.AlterConfigsResponseResource{
			ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: codeOf(err), ErrorMessage: messageOf(err),
		})
	}
	return answer
}

// incrementalAlterConfigs changes some configs of topics and groups. KIP-339.
func (s *Server) incrementalAlterConfigs(ctx context.Context, _ *client, q *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	forward, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	answer := &kmsg.IncrementalAlterConfigsResponse{}
	for _, r := range q.Resources {
		set := make(map[string]string)
		var reset []string
		var err error
		isGroup := r.ResourceType == kmsg.ConfigResourceTypeGroupConfig
		if !isGroup {
			_, err = s.topicToAlter(ctx, r.ResourceType, r.ResourceName)
		}
		for _, c := range r.Configs {
			switch {
			case c.Op == kmsg.IncrementalAlterConfigOpDelete:
				reset = append(reset, c.Name)
			case c.Op == kmsg.IncrementalAlterConfigOpSet && c.Value != nil:
				set[c.Name] = *c.Value
			case err == nil:
				err = fmt.Errorf("%w: config %s can only be set or deleted", mqerr.ErrInvalidRequest, c.Name)
			}
		}
		if err == nil && isGroup {
			_, err = s.configureGroup(forward, &api.ConfigureGroupRequest{Group: r.ResourceName, Set: set, Reset: reset, ValidateOnly: q.ValidateOnly})
		} else if err == nil {
			err = s.alterTopic(ctx, r.ResourceName, set, reset, q.ValidateOnly)
		}
		answer.Resources = append(answer.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: codeOf(err), ErrorMessage: messageOf(err),
		})
	}
	return answer
}

func (s *Server) topicToAlter(ctx context.Context, kind kmsg.ConfigResourceType, name string) (*api.TopicInfo, error) {
	if kind != kmsg.ConfigResourceTypeTopic {
		return nil, fmt.Errorf("%w: only the configs of topics can be changed, and those of groups with IncrementalAlterConfigs", mqerr.ErrInvalidRequest)
	}
	return s.topic(ctx, &name, [16]byte{})
}

func (s *Server) alterTopic(ctx context.Context, name string, set map[string]string, reset []string, validateOnly bool) error {
	if set[topic.CleanupPolicy] == "delete" {
		reset = append(reset, topic.CleanupPolicy)
	}
	set, err := supportedConfigs(set)
	if err != nil {
		return err
	}
	reset = slices.DeleteFunc(reset, func(name string) bool { _, ignored := kafkaConfigs[name]; return ignored })
	_, err = s.broker.AlterTopic(ctx, &api.AlterTopicRequest{Name: name, Set: set, Reset: reset, ValidateOnly: validateOnly})
	return err
}
