package kafka_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq"
)

// shareCluster has three brokers with a topic t of three partitions, and a client.
type shareCluster struct {
	*testing.T
	addr  string
	admin *kgo.Client
}

func (c *shareCluster) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func newShareCluster(ctx context.Context, t *testing.T) *shareCluster {
	t.Helper()
	c, network := &shareCluster{T: t}, mq.NewNetwork()
	for id := int32(1); id <= 3; id++ {
		b, err := mq.OpenBroker(ctx, mq.BrokerConfig{
			ID: id, DataDir: t.TempDir(), MinFreeBytes: -1, KafkaListen: "127.0.0.1:0", DefaultPartitions: 3,
			Cluster: mq.ClusterConfig{Network: network, Listen: fmt.Sprint("b", id), Seeds: []string{"b1"}, Bootstrap: id == 1},
		})
		c.must(err)
		t.Cleanup(func() { c.must(b.Close()) })
		c.must(b.WaitReady(ctx))
		c.addr = b.KafkaAddr()
	}
	c.admin = c.client(kgo.AllowAutoTopicCreation(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for p := range int32(3) {
		for _, value := range []string{"accept", "release", "reject"} {
			c.must(c.admin.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: p, Key: []byte("k"), Value: []byte(value)}).FirstErr())
		}
	}
	return c
}

func (c *shareCluster) client(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.addr), kgo.MetadataMinAge(50*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond))...)
	c.must(err)
	c.Cleanup(client.Close)
	return client
}

// configure sets a config of group g at one broker, and reads it at the next.
func (c *shareCluster) configure(ctx context.Context, broker int, name, value string, code int16) {
	c.Helper()
	set, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}).RequestWith(ctx, c.admin.Broker(broker))
	c.must(err)
	got, err := (&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", ConfigNames: []string{name},
	}}}).RequestWith(ctx, c.admin.Broker(broker%3+1))
	c.must(err)
	if configs := got.Resources[0].Configs; set.Resources[0].ErrorCode != code || len(configs) != 1 || (*configs[0].Value == value) != (code == 0) {
		c.Fatalf("%s=%s: %+v, %+v", name, value, set, got)
	}
}

// expect polls records, and acknowledges each as its value says. want counts them by value and delivery.
func (c *shareCluster) expect(ctx context.Context, client *kgo.Client, total int, want map[string]int) {
	c.Helper()
	got := make(map[string]int)
	for total > 0 && ctx.Err() == nil {
		for _, r := range client.PollFetches(ctx).Records() {
			got[fmt.Sprint(string(r.Value), r.DeliveryCount())]++
			r.Ack(map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}[string(r.Value)])
			total--
		}
		_ = client.FlushAcks(ctx) // fails only when ctx ends
	}
	if !maps.Equal(got, want) {
		c.Fatalf("records: %v, want %v", got, want)
	}
}

// awaitFinished waits until the group has finished the records of all partitions.
func (c *shareCluster) awaitFinished(ctx context.Context) {
	c.Helper()
	unfinished := func(p kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) bool {
		return p.StartOffset != 3 || p.Lag != 0
	}
	for {
		a, err := (&kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}}).RequestWith(ctx, c.admin)
		c.must(err)
		if t := a.Groups[0].Topics; len(t) == 1 && len(t[0].Partitions) == 3 && !slices.ContainsFunc(t[0].Partitions, unfinished) {
			return
		}
	}
}

func TestShareGroup_FranzGoOnThreeBrokers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := newShareCluster(ctx, t)
	c.configure(ctx, 1, "share.auto.offset.reset", "earliest", 0)
	c.configure(ctx, 2, "share.delivery.count.limit", "2", 0)
	c.configure(ctx, 3, "share.record.lock.duration.ms", "1", 40)
	member := c.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"))
	c.expect(ctx, member, 12, map[string]int{"accept1": 3, "reject1": 3, "release1": 3, "release2": 3})
	c.awaitFinished(ctx)
	c.expect(ctx, c.client(kgo.ConsumeTopics("t.g.dead")), 6, map[string]int{"reject0": 3, "release0": 3})

	listed, err := (&kmsg.ListGroupsRequest{TypesFilter: []string{"Share"}}).RequestWith(ctx, c.admin)
	if err != nil || len(listed.Groups) != 1 || listed.Groups[0].ProtocolType != "share" {
		t.Errorf("%+v, %v", listed, err)
	}
	described, err := (&kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"g"}}).RequestWith(ctx, c.admin)
	c.must(err)
	if g := described.Groups[0]; g.GroupState != "Stable" || len(g.Members[0].Assignment.TopicPartitions[0].Partitions) != 3 {
		t.Errorf("%+v", g)
	}
	c.must(member.LeaveGroupContext(ctx))
	if deleted, err := (&kmsg.DeleteGroupsRequest{Groups: []string{"g"}}).RequestWith(ctx, c.admin); err != nil || deleted.Groups[0].ErrorCode != 0 {
		t.Fatalf("%+v, %v", deleted, err)
	}

	// The new group receives only records that are produced after its first fetch.
	c.configure(ctx, 3, "share.auto.offset.reset", "latest", 0)
	member = c.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"))
	c.awaitFinished(ctx)
	c.must(c.admin.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("accept")}).FirstErr())
	c.expect(ctx, member, 1, map[string]int{"accept1": 1})
}
