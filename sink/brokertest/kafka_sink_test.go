package brokertest

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/brokertest/kraft"
	"github.com/outbox/outbox/sink/kafka"
)

// Each subtest has its name as its topic and as its user.
func TestRealKafkaSink(t *testing.T) {
	tier.In(t, tier.Kafka, tier.Brokers)
	t.Parallel()
	c := realKafka(t, kraft.Options{Settings: []string{"producer.id.expiration.check.interval.ms=100"}})
	for name, test := range map[string]func(*testing.T, cluster, string){
		"forgotten-producer": sinkForgottenProducer,
		"lost-response":      sinkLostResponse,
		"late-permission":    sinkLatePermission,
		"added-partitions":   sinkAddedPartitions,
		"created-again":      sinkTopicCreatedAgain,
		"being-created":      sinkTopicsBeingCreated,
		"compacted":          sinkCompactedTopic,
		"codecs":             sinkCodecs,
		"topics-by-type":     sinkTopicsByType,
		"no-topic-ids":       sinkWithoutTopicIDs,
		"quota":              sinkQuota,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, c, name)
		})
	}
}

func (c cluster) url(topic string) string { return "kafka://" + c.Address() + "/" + topic }

// read returns the messages of the topics that begin with prefix.
func (c cluster) read(t testing.TB, prefix string) []Message {
	return readKafka(t, c.Brokers[len(c.Brokers)-1].Address, prefix)
}

// awaitFailure sends new events until one fails with this scope and text.
func awaitFailure(t *testing.T, s sink.Sink, aggregateType string, scope dispatch.Scope, text string) error {
	t.Helper()
	var err error
	pgtest.Eventually(t, func() error {
		err = s.Handle(t.Context(), newEvent(aggregateType))
		if err == nil || dispatch.ScopeOf(err) != scope || !strings.Contains(err.Error(), text) {
			return fmt.Errorf("got %v, want scope %d and %q", err, scope, text)
		}
		return nil
	})
	return err
}

// Kafka forgets a producer whose last record has a timestamp of more than a day ago. The user may
// not read the topic's limit, so Kafka refuses batches of valid records too.
func sinkForgottenProducer(t *testing.T, c cluster, name string) {
	address := c.addUser(t, name, "TOPIC") + "&max-bytes=40000&timestamp=occurred"
	c.grant(t, acl(name, kadm.OpWrite).Topics(name).ResourcePatternType(kadm.ACLPatternPrefixed))
	postdate := func(e *event.Event) { e.OccurredAt = time.Now().Add(2 * time.Hour) }
	for seed := range uint64(9) {
		topic := fmt.Sprint(name, seed)
		c.createTopic(t, topic, 1, "max.message.bytes=20000", "message.timestamp.after.max.ms=3600000")
		s, logs := openWith(t, strings.Replace(address, "TOPIC", topic, 1), kafka.Scheme)
		old := numbered(10, 1, "old")
		for _, e := range old {
			e.OccurredAt = time.Now().Add(-48 * time.Hour)
		}
		for pair := range slices.Chunk(old, 2) {
			sendAsWorker(t, s, pair)
		}
		pgtest.Eventually(t, func() error {
			described, err := c.Admin.DescribeProducers(t.Context(), kadm.TopicsSet{topic: {0: {}}})
			if len(described.SortedProducers()) > 0 {
				return errors.New("Kafka remembers a producer")
			}
			return err
		})

		spoil := []func(*event.Event){nil, oversize, postdate}[seed%3]
		checkRandomCalls(t, s, seed, spoil, func(t testing.TB) []Message { return c.read(t, topic)[len(old):] })

		early := newEvent("order")
		postdate(early)
		wantError(t, s.Handle(t.Context(), early), "?timestamp=sent")
		wantError(t, s.Handle(t.Context(), early), "is out of range") // the broker's own text
		if logs.count("records_may_be_lost") > 0 {
			t.Error("a forgotten producer is reported as a loss")
		}
	}
}

// lossyConn loses the response to every third produce request.
type lossyConn struct {
	net.Conn
	requests *atomic.Int64
	doomed   atomic.Bool
}

func (c *lossyConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.Produce {
		n := c.requests.Add(1)
		c.doomed.Store(n%3 == 0)
	}
	return c.Conn.Write(request)
}

func (c *lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.doomed.Load() {
		return 0, io.EOF
	}
	return n, err
}

func sinkLostResponse(t *testing.T, c cluster, name string) {
	c.createTopic(t, name, 3)
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Address()))
	must(t, err)
	defer client.Close()
	_, _, err = client.ProducerID(t.Context()) // waits until the new broker has ids to give
	must(t, err)

	var requests atomic.Int64
	s, _ := openWith(t, c.url(name), kafka.SchemeWith(kgo.Dialer(func(ctx context.Context, network, host string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, host)
		return &lossyConn{Conn: conn, requests: &requests}, err
	})))
	for events := range slices.Chunk(numbered(200, 5, "order"), 10) {
		must(t, cmp.Or(sendAll(t, s, events...)...))
	}
	messages := c.read(t, name)
	checkArrived(t, messages, 200)
	if len(messages) != 200 || requests.Load() <= 20 {
		t.Errorf("%d messages after %d requests: want retries, but no duplicates", len(messages), requests.Load())
	}
}

func sinkLatePermission(t *testing.T, c cluster, name string) {
	for _, before := range []kadm.ACLOperation{kadm.OpUnknown, kadm.OpDescribe, kadm.OpRead} {
		name := fmt.Sprint(name, before)
		c.createTopic(t, name, 3)
		address := c.addUser(t, name, name)
		if before != kadm.OpUnknown {
			c.grant(t, acl(name, before).Topics(name))
		}
		wantNotReady(t, address, "the user may not")
		s := openUnchecked(t, address)
		for events := range slices.Chunk(numbered(40, 5, "order"), 20) {
			wantError(t, sendAll(t, s, events...)[0], "may not write to topic "+name)
			awaitFailure(t, s, "order", dispatch.ScopeDestination, "may not write to topic "+name)
			c.grant(t, acl(name, kadm.OpWrite).Topics(name))
			sendAsWorker(t, s, events)
			c.revoke(t, acl(name, kadm.OpWrite).Topics(name))
		}
		checkArrived(t, c.read(t, name), 40)
	}
}

// Calls of several shapes continue while the topic grows. A key moves at most once.
func sinkAddedPartitions(t *testing.T, c cluster, name string) {
	c.createTopic(t, name, 6)
	s := open(t, c.url(name))
	var sent []*event.Event
	sendShapes := func(sizes ...int) {
		for _, n := range sizes {
			events := numbered(n, 20, "order")
			sendAsWorker(t, s, events)
			sent = append(sent, events...)
		}
	}
	sendShapes(20)
	_, err := c.Admin.UpdatePartitions(t.Context(), 12, name)
	must(t, err)
	c.awaitPartitions(t, name, 12)
	pgtest.Eventually(t, func() error {
		sendShapes(40, 20, 1)
		ends, err := c.Admin.ListEndOffsets(t.Context(), name)
		for number, end := range ends[name] {
			if number >= 6 && end.Offset > 0 {
				return nil
			}
		}
		return fmt.Errorf("the new partitions are empty: %v", err)
	})
	sendShapes(40, 20, 1, 40, 20)

	partitions := map[string]int32{}
	for _, m := range c.read(t, name) {
		partitions[m.Attribute("id")] = m.Partition
	}
	paths := map[string][]int32{}
	for _, e := range sent {
		key := e.AggregateID.String()
		paths[key] = slices.Compact(append(paths[key], partitions[e.PublicID.String()]))
	}
	java := kgo.StickyKeyPartitioner(nil).ForTopic(name)
	for key, path := range paths {
		r := &kgo.Record{Key: []byte(key)}
		want := slices.Compact([]int32{int32(java.Partition(r, 6)), int32(java.Partition(r, 12))})
		if !slices.Equal(path, want) {
			t.Errorf("%s went to the partitions %v, want %v", key, path, want)
		}
	}
}

// The whole cluster could be new, and give the sink's former producer ids to other clients.
func sinkTopicCreatedAgain(t *testing.T, c cluster, name string) {
	used := map[int64]bool{}
	s := openUnchecked(t, c.url(name))
	for _, partitions := range []int32{4, 4, 1, 7} {
		c.createTopic(t, name, partitions)
		sendAsWorker(t, s, numbered(60, 20, "order"))
		checkArrived(t, c.read(t, name), 60)
		c.deleteTopic(t, name)
	}
	for range 2 {
		awaitFailure(t, s, "order", dispatch.ScopeDestination, "does not exist")
		c.createTopic(t, name, 1)
		for range 10 {
			sendUntilTaken(t, s, newEvent("order"))
		}
		described, err := c.Admin.DescribeProducers(t.Context(), kadm.TopicsSet{name: {0: {}}})
		must(t, err)
		for _, p := range described.SortedProducers() {
			if used[p.ProducerID] {
				t.Errorf("producer %d has written to an earlier topic", p.ProducerID)
			}
			used[p.ProducerID] = true
		}
		c.deleteTopic(t, name)
	}
}

// An aggregate alternates between two topics. No event passes a refused one in the same topic.
func sinkTopicsByType(t *testing.T, c cluster, name string) {
	for refused := range 4 {
		prefix := fmt.Sprint(name, refused, ".")
		c.createTopic(t, prefix+"0", 1, "message.timestamp.after.max.ms=3600000")
		c.createTopic(t, prefix+"1", 1)
		events := numbered(10, 1, "order")
		for i, e := range events {
			e.Type = fmt.Sprint(i % 2)
		}
		events[2*refused].OccurredAt = time.Now().Add(2 * time.Hour)
		sendAsWorker(t, open(t, c.url(prefix+"{type}?ordered=false&timestamp=occurred")), events)
		checkArrived(t, c.read(t, prefix+"0"), refused)
	}
}

// Some proxies offer the latest produce request, which names topics by id, but report no ids.
func sinkWithoutTopicIDs(t *testing.T, c cluster, name string) {
	c.createTopic(t, name, 2)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), 9)
	s, _ := openWith(t, c.url(name), kafka.SchemeWith(kgo.MaxVersions(versions)))
	must(t, cmp.Or(sendAll(t, s, numbered(10, 5, "order")...)...))
	checkArrived(t, c.read(t, name), 10)
}

func sinkTopicsBeingCreated(t *testing.T, c cluster, name string) {
	s := open(t, c.url(name)+".{aggregate_type}?create=true")
	events := numbered(100, 5, strings.Split("abcdefghijklmnopqrst", "")...)
	for _, err := range sendAll(t, s, events...) {
		if err != nil && (dispatch.ScopeOf(err) == dispatch.ScopeEvent || strings.Contains(err.Error(), "create=true")) {
			t.Fatal(err)
		}
	}
	sendAsWorker(t, s, events)
	for _, e := range events[:20] {
		c.awaitPartitions(t, name+"."+e.AggregateType, 4)
	}
	checkArrived(t, c.read(t, name), len(events))
}

func sinkCompactedTopic(t *testing.T, c cluster, name string) { compactedTopics(t, c.Address(), name) }

// Kafka validates each batch, and a consumer gets the timestamps back, also if they are unordered.
func sinkCodecs(t *testing.T, c cluster, name string) {
	for code, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		topic := name + codec
		c.createTopic(t, topic, 1)
		events := numbered(200, 1, "order")
		for i, e := range events {
			e.OccurredAt = time.Now().Add(-time.Duration((i+3)%7) * 1000 * time.Hour).Truncate(time.Millisecond)
		}
		sendAsWorker(t, open(t, c.url(topic)+"?timestamp=occurred&compression="+codec), events)
		checkArrived(t, c.read(t, topic), len(events))

		client, err := kgo.NewClient(kgo.SeedBrokers(c.Address()), kgo.ConsumeTopics(topic))
		must(t, err)
		records := client.PollFetches(t.Context()).Records()
		client.Close()
		same := func(r *kgo.Record, e *event.Event) bool {
			return r.Timestamp.Equal(e.OccurredAt) && int(r.Attrs.CompressionType()) == code
		}
		if !slices.EqualFunc(records, events, same) {
			t.Errorf("%s: the %d records have other timestamps, or another codec", codec, len(records))
		}
	}
}

func sinkQuota(t *testing.T, c cluster, name string) {
	c.createTopic(t, name, 1)
	_, err := c.Admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &name}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 3000}},
	}})
	must(t, err)
	c.grant(t, acl(name, kadm.OpWrite).Topics(name))
	s := open(t, c.addUser(t, name, name))
	sendAsWorker(t, s, numbered(300, 1, "order"))
	awaitFailure(t, s, "order", dispatch.ScopeRate, "over its quota")
}
