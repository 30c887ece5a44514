package brokertest

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/brokertest/kraft"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/kafka"
)

// TestRealKafkaInbox checks two rules. Whatever an operator does to topics and permissions, the
// inbox gets every record that Kafka still has, in order and without a restart. The log names each
// topic whose records the inbox cannot get, and no other.
func TestRealKafkaInbox(t *testing.T) {
	tier.In(t, tier.Kafka, tier.Brokers)
	t.Parallel()
	c := realKafka(t, kraft.Options{})
	scenarios := map[string]func(*kafkaInbox){
		"recreated smaller":          func(k *kafkaInbox) { k.recreated(1, 1, 2) },
		"recreated larger":           func(k *kafkaInbox) { k.recreated(1, 3, 20) },
		"recreated smaller, members": func(k *kafkaInbox) { k.recreated(3, 1, 20) },
		"recreated larger, members":  func(k *kafkaInbox) { k.recreated(3, 4, 2) },
		"recreated later":            (*kafkaInbox).recreatedLater,
		"late commit":                func(k *kafkaInbox) { k.lateCommit(false) },
		"late commit and restart":    func(k *kafkaInbox) { k.lateCommit(true) },
		"foreign commits":            (*kafkaInbox).foreignCommits,
		"added partitions":           (*kafkaInbox).addedPartitions,
		"gap while stopped":          (*kafkaInbox).gapWhileStopped,
		"gap while running":          (*kafkaInbox).gapWhileRunning,
		"no gap":                     (*kafkaInbox).noGap,
		"forbidden":                  func(k *kafkaInbox) { k.forbidden(true) },
		"forbidden and hidden":       func(k *kafkaInbox) { k.forbidden(false) },
		"hidden at the assignment":   (*kafkaInbox).hiddenAtAssignment,
		"late group permission":      (*kafkaInbox).lateGroupPermission,
	}
	// The scenarios mostly wait, so more of them run at once than t.Parallel would allow.
	const pattern = ".{aggregate_type}"
	var running sync.WaitGroup
	running.Go(func() {
		t.Run("pattern/hidden for long", func(t *testing.T) { newKafkaInbox(t, c, pattern).hiddenForLong() })
	})
	for form, suffix := range map[string]string{"literal": ".order", "pattern": pattern} {
		for name, scenario := range scenarios {
			running.Go(func() {
				t.Run(form+"/"+name, func(t *testing.T) { scenario(newKafkaInbox(t, c, suffix)) })
			})
		}
		running.Wait()
	}
}

func (k *kafkaInbox) recreated(members int, partitions int32, records int) {
	for range members {
		k.start()
	}
	k.awaitMembers(members)
	k.exchange(2, 5)
	k.deleteTopic(k.t, k.topic)
	k.createTopic(k.t, k.topic, partitions)
	k.exchange(partitions, records)
	k.wantLines("entries_missed", 0)
}

func (k *kafkaInbox) recreatedLater() {
	k.start()
	k.exchange(2, 5)
	k.deleteTopic(k.t, k.topic)
	k.awaitLine("topic_left_out", k.topic)
	k.createTopic(k.t, k.topic, 2)
	k.exchange(2, 10)
}

// lateCommit commits an offset of the deleted topic when the new one exists. Kafka 3 accepts that.
func (k *kafkaInbox) lateCommit(restart bool) {
	// A backlog of several batches keeps the client from fetching, and so from noticing the change.
	k.send(k.topic, 1, 600)
	k.holding.Store(true)
	stop := k.start(kgo.MetadataMaxAge(time.Hour))
	k.awaitHeld()
	k.deleteTopic(k.t, k.topic)
	k.createTopic(k.t, k.topic, 2)
	fresh := k.send(k.topic, 1, 700)
	if restart {
		stop()
		k.start()
	}
	k.release()
	k.await(fresh)
}

// foreignCommits checks that offsets count if a tool has set them, or mirrored them from another
// cluster, where the topic has another id.
func (k *kafkaInbox) foreignCommits() {
	k.send(k.topic, 2, 5)
	var offsets kadm.Offsets
	for partition, metadata := range []string{"", "elsewhere/" + strings.Repeat("ab", 16)} {
		offsets.Add(kadm.Offset{Topic: k.topic, Partition: int32(partition), At: 5, LeaderEpoch: -1, Metadata: metadata})
	}
	pgtest.Eventually(k.t, func() error { return k.Admin.CommitAllOffsets(k.t.Context(), k.name, offsets) })
	k.start()
	k.exchange(2, 1)
	k.wantDeliveries(2)
}

func (k *kafkaInbox) addedPartitions() {
	k.start()
	k.exchange(2, 5)
	_, err := k.Admin.UpdatePartitions(k.t.Context(), 4, k.topic)
	must(k.t, err)
	k.awaitPartitions(k.t, k.topic, 4)
	k.exchange(4, 5)
	k.wantLines("entries_missed", 0)
}

func (k *kafkaInbox) gapWhileStopped() {
	stop := k.start()
	k.exchange(1, 5)
	stop()
	k.send(k.topic, 1, 7)
	k.dropRecords()
	k.start()
	k.exchange(1, 5)
	if line := k.awaitLine("entries_missed", k.topic); line.About != 7 {
		k.t.Errorf("%+v, want 7 records", line)
	}
}

func (k *kafkaInbox) gapWhileRunning() {
	k.holding.Store(true)
	k.start(kgo.FetchMaxPartitionBytes(1))
	for range 4 { // The inbox holds one batch, and prefetches another.
		k.send(k.topic, 1, 5)
	}
	k.awaitHeld()
	k.dropRecords()
	k.release()
	k.exchange(1, 5)
	k.wantDeliveries(25 - k.awaitLine("entries_missed", k.topic).About)
}

// noGap drops only what is no loss: records older than the group, records that it has read, aborted
// records and transaction markers.
func (k *kafkaInbox) noGap() {
	k.send(k.topic, 1, 5)
	producer := k.producer(kgo.TransactionalID(k.name))
	defer producer.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		k.dropRecords()
		stop := k.start()
		k.exchange(1, 1)
		must(k.t, producer.BeginTransaction())
		k.produce(producer, k.topic, 1, 3)
		must(k.t, producer.EndTransaction(k.t.Context(), end))
		k.awaitCommits()
		stop()
	}
	k.dropRecords()
	for range 2 { // A restart repeats nothing.
		stop := k.start()
		k.exchange(1, 1)
		stop()
	}
	k.wantDeliveries(7)
	k.wantLines("entries_missed", 0)
	k.wantLines("message_skipped", 0)
}

// forbidden revokes the permission between the fetch of a batch and its commit.
func (k *kafkaInbox) forbidden(mayDescribe bool) {
	if mayDescribe {
		k.grant(k.t, acl(k.name, kadm.OpDescribe).Topics(k.topic))
	}
	k.start()
	k.exchange(2, 5)
	outages := len(k.lines("broker_away"))
	k.holding.Store(true)
	k.send(k.topic, 1, 1)
	k.awaitHeld()
	k.revoke(k.t, k.mayRead())
	k.release()
	k.awaitLine("topic_left_out", k.topic)
	waiting := k.send(k.topic, 2, 5)
	if k.neighbour != "" {
		for range 5 {
			k.await(k.send(k.neighbour, 1, 1))
		}
	}
	k.grant(k.t, k.mayRead())
	k.await(waiting)
	k.wantLines("broker_away", outages)
}

// hiddenForLong lets the client drop the topic before any fetch has failed.
func (k *kafkaInbox) hiddenForLong() {
	waiting := k.send(k.topic, 1, 600)
	k.holding.Store(true)
	release := sync.OnceFunc(k.release)
	k.start(kgo.ConsiderMissingTopicDeletedAfter(time.Second),
		kgo.OnPartitionsRevoked(func(_ context.Context, client *kgo.Client, _ map[string][]int32) {
			if !slices.Contains(client.GetConsumeTopics(), k.topic) {
				release()
			}
		}))
	k.awaitHeld()
	k.revoke(k.t, k.mayRead())
	k.awaitLine("topic_left_out", k.topic)
	k.await(k.send(k.neighbour, 1, 1))
	k.grant(k.t, k.mayRead())
	k.await(waiting)
	k.exchange(2, 5)
}

// hiddenAtAssignment makes Kafka refuse the request for the committed offsets.
func (k *kafkaInbox) hiddenAtAssignment() {
	waiting := k.send(k.topic, 2, 5)
	k.holding.Store(true)
	k.start(kgo.OnPartitionsAssigned(func(ctx context.Context, _ *kgo.Client, _ map[string][]int32) { k.hold(ctx) }))
	k.awaitHeld()
	k.revoke(k.t, k.mayRead())
	k.release()
	pgtest.Eventually(k.t, func() error {
		if k.offsetFetches.Load() == 0 {
			return fmt.Errorf("group %s has not asked for its offsets", k.name)
		}
		return nil
	})
	k.awaitLine("topic_left_out", k.topic)
	k.grant(k.t, k.mayRead())
	k.await(waiting)
}

func (k *kafkaInbox) lateGroupPermission() {
	k.revoke(k.t, k.mayJoin())
	k.start()
	k.awaitLine("broker_away", "")
	k.grant(k.t, k.mayJoin())
	k.exchange(2, 5)
	k.wantLines("broker_away", 1)
}

// kafkaInbox is a consumer group with its own user and topics.
type kafkaInbox struct {
	cluster
	t         *testing.T
	name      string // of the user and the group
	address   string
	topic     string
	neighbour string // a second topic, if the address is a pattern

	holding, held atomic.Bool // whether hold should block, and whether it has
	released      chan struct{}
	offsetFetches atomic.Int32

	mu         sync.Mutex
	log        []kafkaInboxLine
	next       map[string]int // by subject: the number of events that have arrived in order
	deliveries int            // from topic, with repeats
}

type kafkaInboxLine struct {
	Message, Topic, Error string
	About                 int
}

func newKafkaInbox(t *testing.T, c cluster, suffix string) *kafkaInbox {
	name := uuid.NewString()
	k := &kafkaInbox{cluster: c, t: t, name: name, topic: name + ".order", next: map[string]int{}, released: make(chan struct{})}
	k.address = c.addUser(t, name, name+suffix) + "&group=" + name
	c.createTopic(t, k.topic, 2)
	c.grant(t, k.mayRead())
	c.grant(t, k.mayJoin())
	if name+suffix != k.topic {
		k.neighbour = name + ".busy"
		c.createTopic(t, k.neighbour, 1)
		c.grant(t, acl(name, kadm.OpRead).Topics(k.neighbour))
		k.keepNeighbourBusy()
	}
	t.Cleanup(func() {
		blamesAnother := slices.ContainsFunc(k.lines(""), func(l kafkaInboxLine) bool { return l.Topic != "" && l.Topic != k.topic })
		if t.Failed() || blamesAnother {
			t.Errorf("the log: %+v", k.lines(""))
		}
	})
	return k
}

func (k *kafkaInbox) mayRead() *kadm.ACLBuilder { return acl(k.name, kadm.OpRead).Topics(k.topic) }
func (k *kafkaInbox) mayJoin() *kadm.ACLBuilder { return acl(k.name, kadm.OpRead).Groups(k.name) }

// keepNeighbourBusy ensures that the inbox is never idle.
func (k *kafkaInbox) keepNeighbourBusy() {
	producer := k.producer()
	k.t.Cleanup(producer.Close)
	go func() {
		for range time.Tick(300 * time.Millisecond) {
			if k.t.Context().Err() != nil {
				return
			}
			producer.Produce(k.t.Context(), kafkaInboxRecord(k.neighbour, 0, "busy", 0), nil)
		}
	}()
}

// start runs a member of the group.
func (k *kafkaInbox) start(opts ...kgo.Opt) (stop func()) {
	scheme := kafka.SchemeWith(append(opts, kgo.WithHooks(k))...)
	source, err := sink.ParseSource(k.address, sink.SourceOptions{Log: zerolog.New(k), Schemes: []sink.Scheme{scheme}})
	must(k.t, err)
	ctx, cancel := contextOf(k.t)
	ended := make(chan error, 1)
	go func() { ended <- source.Run(ctx, k.store) }()
	stop = sync.OnceFunc(func() {
		cancel()
		must(k.t, <-ended)
	})
	k.t.Cleanup(stop)
	return stop
}

// OnBrokerE2E implements [kgo.HookBrokerE2E].
func (k *kafkaInbox) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, _ kgo.BrokerE2E) {
	if key == kmsg.OffsetFetch.Int16() {
		k.offsetFetches.Add(1)
	}
}

func (k *kafkaInbox) store(ctx context.Context, events []*cloudevent.Event) error {
	if slices.ContainsFunc(events, func(e *cloudevent.Event) bool { return e.Type == k.topic }) {
		k.hold(ctx)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range events {
		if e.ID == fmt.Sprint(k.next[e.Subject]) {
			k.next[e.Subject]++
		}
		if e.Type == k.topic {
			k.deliveries++
		}
	}
	return nil
}

func (k *kafkaInbox) hold(ctx context.Context) {
	if k.holding.Load() {
		k.held.Store(true)
		select {
		case <-k.released:
		case <-ctx.Done():
		}
	}
}

func (k *kafkaInbox) release() { close(k.released) }

func (k *kafkaInbox) awaitHeld() {
	k.t.Helper()
	pgtest.Eventually(k.t, func() error {
		if !k.held.Load() {
			return fmt.Errorf("the inbox has got nothing of %s", k.topic)
		}
		return nil
	})
}

func (k *kafkaInbox) producer(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(k.Address()), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	must(k.t, err)
	return client
}

func kafkaInboxRecord(topic string, partition int32, subject string, id int) *kgo.Record {
	value := fmt.Appendf(nil, `{"id": "%d", "source": "/s", "type": %q, "subject": %q}`, id, topic, subject)
	return &kgo.Record{Topic: topic, Partition: partition, Value: value}
}

// produce writes count events of a new subject to each partition. It returns the counts by subject.
func (k *kafkaInbox) produce(client *kgo.Client, topic string, partitions int32, count int) map[string]int {
	sent := map[string]int{}
	var records []*kgo.Record
	for partition := range partitions {
		subject := uuid.NewString()
		sent[subject] = count
		for id := range count {
			records = append(records, kafkaInboxRecord(topic, partition, subject, id))
		}
	}
	must(k.t, client.ProduceSync(k.t.Context(), records...).FirstErr())
	return sent
}

// send produces with a new client, which knows the topic as it is now.
func (k *kafkaInbox) send(topic string, partitions int32, count int) map[string]int {
	client := k.producer()
	defer client.Close()
	return k.produce(client, topic, partitions, count)
}

func (k *kafkaInbox) await(sent map[string]int) {
	k.t.Helper()
	pgtest.Eventually(k.t, func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		for subject, count := range sent {
			if k.next[subject] != count {
				return fmt.Errorf("%d of a partition's %d events have arrived in order", k.next[subject], count)
			}
		}
		return nil
	})
}

// exchange sends count events to each partition, and waits until they have arrived.
func (k *kafkaInbox) exchange(partitions int32, count int) {
	k.t.Helper()
	k.await(k.send(k.topic, partitions, count))
}

// dropRecords empties the topic, as retention does.
func (k *kafkaInbox) dropRecords() {
	ends, err := k.Admin.ListEndOffsets(k.t.Context(), k.topic)
	must(k.t, err)
	deleted, err := k.Admin.DeleteRecords(k.t.Context(), ends.Offsets())
	must(k.t, err)
	must(k.t, deleted.Error())
}

// awaitCommits waits until the group has no lag in the first partition.
func (k *kafkaInbox) awaitCommits() {
	k.t.Helper()
	pgtest.Eventually(k.t, func() error {
		commits, err := k.Admin.FetchOffsets(k.t.Context(), k.name)
		must(k.t, err)
		ends, err := k.Admin.ListEndOffsets(k.t.Context(), k.topic)
		end := ends[k.topic][0].Offset
		if at := commits[k.topic][0].At; at != end {
			return fmt.Errorf("the group is at offset %d of %d", at, end)
		}
		return err
	})
}

func (k *kafkaInbox) awaitMembers(want int) {
	k.t.Helper()
	pgtest.Eventually(k.t, func() error {
		groups, err := k.Admin.DescribeGroups(k.t.Context(), k.name)
		if group := groups[k.name]; group.State != "Stable" || len(group.Members) != want {
			return fmt.Errorf("the group is %s with %d members, want %d", group.State, len(group.Members), want)
		}
		return err
	})
}

func (k *kafkaInbox) wantDeliveries(want int) {
	k.t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.deliveries != want {
		k.t.Errorf("%d events were delivered, want %d", k.deliveries, want)
	}
}

// Write receives a line of the log.
func (k *kafkaInbox) Write(text []byte) (int, error) {
	var line kafkaInboxLine
	err := json.Unmarshal(text, &line)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.log = append(k.log, line)
	return len(text), err
}

func (k *kafkaInbox) lines(name string) []kafkaInboxLine {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(k.log), func(l kafkaInboxLine) bool { return !strings.HasPrefix(l.Message, name) })
}

func (k *kafkaInbox) wantLines(name string, want int) {
	k.t.Helper()
	if got := len(k.lines(name)); got != want {
		k.t.Errorf("the log has %s %d times, want %d", name, got, want)
	}
}

func (k *kafkaInbox) awaitLine(name, topic string) kafkaInboxLine {
	k.t.Helper()
	pgtest.Eventually(k.t, func() error {
		if lines := k.lines(name); len(lines) == 0 || lines[0].Topic != topic {
			return fmt.Errorf("the log lacks %s with the topic %q", name, topic)
		}
		return nil
	})
	return k.lines(name)[0]
}
