package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink/brokertest/kraft"
	"github.com/outbox/outbox/sink/kafka"
)

// placeTopic creates a topic with the given replicas for each partition. The first replica leads.
func (c cluster) placeTopic(t *testing.T, name string, partitions ...[]int32) {
	t.Helper()
	minimum := fmt.Sprint(min(2, len(partitions[0])))
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1}
	topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: &minimum}}
	for number, replicas := range partitions {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(number), Replicas: replicas})
	}
	ask(t, c.Brokers[0].Address, &kmsg.CreateTopicsRequest{TimeoutMillis: 30_000, Topics: []kmsg.CreateTopicsRequestTopic{topic}})
	c.awaitPartitions(t, name, len(partitions))
}

// awaitInSync waits until all replicas of a topic are in sync.
func (c cluster) awaitInSync(t *testing.T, name string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		topics, err := c.Admin.ListTopics(t.Context(), name)
		if slices.ContainsFunc(topics[name].Partitions.Sorted(), func(p kadm.PartitionDetail) bool { return len(p.ISR) < len(p.Replicas) }) {
			return fmt.Errorf("replicas lag: %v", topics[name].Partitions)
		}
		return cmp.Or(err, topics.Error())
	})
}

// The URL's first broker leads two partitions, and is killed.
func TestRealKafkaLeaderLoss(t *testing.T) {
	tier.In(t, tier.Kafka, tier.Brokers)
	t.Parallel()
	disturbCluster(t, func(c cluster, _ func()) { c.Brokers[0].Kill() })
}

func TestOutagesKafkaCluster(t *testing.T) {
	tier.In(t, tier.Kafka)
	t.Parallel()
	t.Run("a frozen leader", func(t *testing.T) {
		disturbCluster(t, func(c cluster, _ func()) { c.Brokers[0].Freeze() })
	})
	t.Run("a rolling restart", func(t *testing.T) {
		disturbCluster(t, func(c cluster, load func()) {
			for _, node := range c.Brokers {
				load()
				node.Stop()
				load()
				node.Start()
				c.awaitInSync(t, "outbox.event.order")
			}
		})
	})
	t.Run("two brokers down", func(t *testing.T) {
		disturbCluster(t, func(c cluster, load func()) {
			c.Brokers[0].Kill()
			c.Brokers[1].Kill()
			load()
			time.Sleep(*faultsFor) // the duration of the outage
			c.Brokers[0].Start()
			c.Brokers[1].Start()
		})
	})
	t.Run("sick partitions", sickPartitions)
	t.Run("a leader behind a firewall", leaderBehindFirewall)
}

// disturbCluster disturbs three brokers while a worker sends and an inbox reads. Each event must
// reach the topic and the inbox in order, without using an attempt. load publishes more events.
func disturbCluster(t *testing.T, disturb func(c cluster, load func())) {
	c := realKafka(t, kraft.Options{Brokers: 3})
	const topic = "outbox.event.order"
	c.placeTopic(t, topic, []int32{1, 2, 3}, []int32{1, 3, 2}, []int32{2, 3, 1}, []int32{3, 1, 2})
	db := pgtest.Database(t)
	deliver(t, db, open(t, c.url(topic)))
	r := receive(t, c.url(topic)+"?group=billing")
	published := 0
	load := func() {
		_, err := db.Pool.Exec(t.Context(), publish, published+1, published+2000, 100)
		must(t, err)
		published += 2000
	}
	load()
	r.await(t, published)

	load()
	disturb(c, load)
	began := time.Now()
	load()
	waitUntil(t, db, published, "published_at IS NOT NULL AND retry_count = 0")
	t.Logf("delivered after %.1f s", time.Since(began).Seconds())
	r.await(t, published)
	t.Logf("received after %.1f s", time.Since(began).Seconds())
	r.checkOrder(t)
	checkArrived(t, c.read(t, topic), published)
}

// A partition without a leader, or without enough replicas, fails alone. The test logs how long a
// batch with such events takes.
func sickPartitions(t *testing.T) {
	c := realKafka(t, kraft.Options{Brokers: 3})
	c.placeTopic(t, "healthy", []int32{2, 3})
	c.placeTopic(t, "leaderless", []int32{1})
	c.placeTopic(t, "unreplicated", []int32{2, 1})
	s := open(t, c.url("{aggregate_type}"))
	events := numbered(6, 1, "healthy", "leaderless", "unreplicated")
	sendUntilTaken(t, s, events...)

	c.Brokers[0].Kill()
	awaitFailure(t, s, "leaderless", dispatch.ScopeDestination, "LEADER_NOT_AVAILABLE")
	awaitFailure(t, s, "unreplicated", dispatch.ScopeDestination, "NOT_ENOUGH_REPLICAS:")
	var took []time.Duration
	for range 11 {
		began := time.Now()
		errs := sendAll(t, s, events...)
		took = append(took, time.Since(began))
		must(t, cmp.Or(errs[0], errs[3]))
		wantError(t, errs[1], "topic leaderless")
		wantError(t, errs[2], "topic unreplicated")
	}
	slices.Sort(took)
	t.Logf("a batch takes %s in the median, and %s at most", took[5], took[10])

	c.Brokers[0].Start()
	sendUntilTaken(t, s, events...)
}

// Only the sink cannot reach a broker, so Kafka elects no other leader. If each call waited for
// that broker, the calls would time out behind one another, together with their healthy events.
func leaderBehindFirewall(t *testing.T) {
	c := realKafka(t, kraft.Options{Brokers: 2})
	c.placeTopic(t, "hidden", []int32{1})
	c.placeTopic(t, "healthy", []int32{2})
	firewall := netcut.New(t, "tcp", c.Brokers[0].Address)
	s, _ := openWith(t, c.url("{aggregate_type}"), kafka.SchemeWith(kgo.Dialer(func(ctx context.Context, network, host string) (net.Conn, error) {
		if host == c.Brokers[0].Address {
			host = firewall.Addr()
		}
		return new(net.Dialer).DialContext(ctx, network, host)
	})))
	sendUntilTaken(t, s, newEvent("healthy"), newEvent("hidden"))

	firewall.Blackhole()
	awaitFailure(t, s, "hidden", dispatch.ScopeDestination, c.Brokers[0].Address)
	began := time.Now()
	var group sync.WaitGroup
	for range 20 {
		group.Go(func() {
			errs := sendAll(t, s, newEvent("healthy"), newEvent("hidden"))
			if errs[0] != nil || errs[1] == nil || dispatch.ScopeOf(errs[1]) != dispatch.ScopeDestination {
				t.Errorf("want only the hidden topic to wait: %v", errs)
			}
		})
	}
	group.Wait()
	t.Logf("20 calls took %s", time.Since(began))

	firewall.Heal()
	sendUntilTaken(t, s, newEvent("hidden"))
}
