package brokertest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
)

// ask sends a request to a broker.
func ask(t *testing.T, server string, request kmsg.Request) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(server))
	must(t, err)
	defer client.Close()
	_, err = client.Request(context.WithoutCancel(t.Context()), request)
	must(t, err)
}

func createTopic(t *testing.T, server, name string, partitions int32, maxBytes string) {
	t.Helper()
	ask(t, server, &kmsg.CreateTopicsRequest{TimeoutMillis: 30_000, Topics: []kmsg.CreateTopicsRequestTopic{{
		Topic: name, NumPartitions: partitions, ReplicationFactor: -1, Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "max.message.bytes", Value: &maxBytes}},
	}}})
}

func deleteTopic(t *testing.T, server, name string) {
	t.Helper()
	ask(t, server, &kmsg.DeleteTopicsRequest{TimeoutMillis: 30_000, TopicNames: []string{name}, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}})
}

// kafkaAt returns a Broker for a running server, with a temporary topic that has a low size limit.
func kafkaAt(t *testing.T, server string) *Broker {
	topic := "outbox-test-" + uuid.NewString()
	createTopic(t, server, topic, 2, "20000")
	t.Cleanup(func() { deleteTopic(t, server, topic) })
	return &Broker{Address: "kafka://" + server + "/" + topic, Stop: func() {}, Start: func() {}, Read: func(t testing.TB) []Message { return readKafka(t, server, topic) }}
}

// The topic accepts only small batches. Order must hold whether or not the broker reports the
// limit.
func TestKafkaLowLimit(t *testing.T) {
	t.Parallel()
	for _, tells := range []bool{true, false} {
		fake := startFakeKafka(t)
		var tooLarge atomic.Bool
		fake.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
			fake.kafka.KeepControl()
			if produce, ok := request.(*kmsg.ProduceRequest); ok && len(produce.Topics[0].Partitions[0].Records) > 20000 {
				tooLarge.Store(true)
			}
			return request.ResponseKind(), nil, !tells && request.Key() == int16(kmsg.DescribeConfigs)
		})
		b := kafkaAt(t, fake.server)
		events := numbered(2000, 4, "order")
		s := open(t, b.Address)
		pgtest.Eventually(t, func() error {
			err := cmp.Or(sendAll(t, s, events...)...)
			if err != nil { // Only a timeout on a busy machine is acceptable.
				wantError(t, err, "no broker has confirmed it within")
			}
			return err
		})
		checkArrived(t, b.Read(t), len(events))
		if tooLarge.Load() == tells {
			t.Errorf("the broker tells its limit: %t; a batch was too large: %[1]t", tells)
		}
	}
}

func TestKafkaSendsNothingAfterARefusedRecord(t *testing.T) {
	t.Parallel()
	b := kafkaAt(t, startKafka(t).server)
	events := numbered(200, 1, "order")
	events[50].Data = []byte(`"` + strings.Repeat("x", 30000) + `"`)
	wantError(t, sendAll(t, open(t, b.Address), events...)[50], "MESSAGE_TOO_LARGE")
	checkArrived(t, b.Read(t), 50)
	must(t, open(t, b.Address+"?compression=zstd").Handle(t.Context(), events[50])) // the limit counts compressed bytes
}

func TestKafkaTopicMadeAgain(t *testing.T) {
	t.Parallel()
	b := startKafka(t)
	s := open(t, b.Address)
	events := numbered(10, 1, "order")
	for range 2 {
		deleteTopic(t, b.server, "outbox.event.order")
		b.Allow(t, "order")
		sendUntilTaken(t, s, events[0])
		sendUntilTaken(t, s, events[1:]...)
		checkArrived(t, b.Read(t), len(events))
	}
}

func TestKafkaCompaction(t *testing.T) {
	t.Parallel()
	compactedTopics(t, startFakeKafka(t).server, "compacted")
}

// compactedTopics sends to topics with each policy. Only the events of compacted topics wait, until
// the address accepts compaction or the policy changes.
func compactedTopics(t *testing.T, server, prefix string) {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(server))
	must(t, err)
	defer admin.Close()
	for name, policy := range map[string]string{"plain": "delete", "only": "compact", "both": "delete,compact"} {
		_, err := admin.CreateTopic(t.Context(), 1, -1, map[string]*string{"cleanup.policy": &policy}, prefix+"."+name)
		must(t, err)
	}
	at := "kafka://" + server + "/" + prefix
	s := openUnchecked(t, at+".{aggregate_type}")
	sendUntilTaken(t, s, newEvent("plain"))
	must(t, s.(sink.Checker).Check(t.Context()))
	for _, name := range []string{"only", "both"} {
		topic := prefix + "." + name
		awaitFailure(t, s, name, dispatch.ScopeDestination, "topic "+topic+" is compacted")
		wantNotReady(t, at+"."+name, "?compacted=true")
		errs := sendAll(t, s, newEvent(name), newEvent("plain"))
		wantWaiting(t, errs[0], dispatch.ScopeDestination, "?compacted=true")
		must(t, errs[1])
		sendUntilTaken(t, open(t, at+"."+name+"?compacted=true"), numbered(1, 1, name)...)
		checkArrived(t, readKafka(t, server, topic), 1)
	}
	_, err = admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("delete")}}, prefix+".only")
	must(t, err)
	sendUntilTaken(t, s, newEvent("only"))
}

// Kafka counts retention from a record's timestamp, so no event's age may shorten it by default.
// Consumers and the inbox still get the event's own time.
func TestKafkaTimestamp(t *testing.T) {
	t.Parallel()
	b := startKafka(t)
	const day = 24 * time.Hour
	ages := []time.Duration{time.Minute, 2 * day, 5 * day, 400 * day, -30 * time.Minute}
	for topic, options := range map[string]string{
		"default":    "",
		"sent":       "&timestamp=sent",
		"structured": "&format=structured",
		"debezium":   "&key-converter=string&value-converter=string",
		"occurred":   "&timestamp=occurred",
	} {
		address := "kafka://" + b.server + "/" + topic + "?create=true"
		events := numbered(len(ages), 1, "order")
		for i, e := range events {
			e.OccurredAt = time.Now().Add(-ages[i]).Truncate(time.Second)
		}
		before := time.Now().Truncate(time.Millisecond)
		sendAsWorker(t, open(t, address+options), events)
		after := time.Now()

		client, err := kgo.NewClient(kgo.SeedBrokers(b.server), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond))
		must(t, err)
		var records []*kgo.Record
		for len(records) < len(events) {
			fetched := client.PollFetches(t.Context())
			must(t, fetched.Err())
			records = append(records, fetched.Records()...)
		}
		client.Close()
		inbox := receive(t, address)
		inbox.await(t, len(events))
		inbox.end()
		for i, e := range events {
			from := before
			to := after
			if topic == "occurred" {
				from = e.OccurredAt
				to = e.OccurredAt
			}
			if at := records[i].Timestamp; at.Before(from) || at.After(to) {
				t.Errorf("%s: an event of %s has the timestamp %s, want %s to %s", topic, e.OccurredAt, at, from, to)
			}
			if at := inbox.arrived[i].Time; !at.Equal(e.OccurredAt) {
				t.Errorf("%s: the inbox has the time %s for an event of %s", topic, at, e.OccurredAt)
			}
		}
	}
	_, err := sink.Parse(b.Address+"&timestamp=auto", sink.Options{Schemes: []sink.Scheme{kafka.Scheme}})
	wantError(t, err, `option timestamp: "auto" is not one of sent, occurred`)
}

// A refused timestamp is the event's fault only if it is the event's own time.
func TestKafkaRefusedTimestamp(t *testing.T) {
	t.Parallel()
	b := startFakeKafka(t)
	createTopic(t, b.server, "strict", 1, "20000")
	b.kafka.ControlKey(kmsg.Produce.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		b.kafka.KeepControl()
		return refusal(request.(*kmsg.ProduceRequest), kerr.InvalidTimestamp), nil, true
	})
	address := "kafka://" + b.server + "/strict"
	for _, err := range sendAll(t, open(t, address), numbered(4, 2, "order")...) {
		wantWaiting(t, err, dispatch.ScopeDestination, "clock")
	}
	err := open(t, address+"?timestamp=occurred").Handle(t.Context(), newEvent("order"))
	wantError(t, err, "?timestamp=sent")
	if got := effectOf(t, err); got != "attempt" {
		t.Errorf("the effect is %q, want an attempt: %v", got, err)
	}
}

// librdkafka shares no code with the sink or with kfake.
func TestKcatReads(t *testing.T) {
	t.Parallel()
	installed.Program(t, "kcat")
	b := startKafka(t)
	events := numbered(100, 1, "order")
	must(t, cmp.Or(sendAll(t, open(t, b.Address+"&compression=zstd"), events...)...))
	var want []byte
	for _, e := range events {
		want = fmt.Appendf(want, "%s %s\n", e.AggregateID, e.Data)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := exec.CommandContext(ctx, "kcat", "-C", "-c", "100", "-b", b.server, "-t", "outbox.event.order", "-f", `%k %s\n`).Output()
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("kcat has read %s, %v", got, err)
	}
}
