package brokertest

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/sink"
)

// dryRun checks an address as `outbox run --dry-run` does.
func dryRun(t *testing.T, address string) (sink.Sink, error) {
	t.Helper()
	s, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes, DryRun: true})
	must(t, err)
	defer s.(sink.Closer).Close()
	return s, s.(sink.Checker).Check(t.Context())
}

// wantNotReady expects a dry run to fail for a reason.
func wantNotReady(t *testing.T, address, reason string) {
	t.Helper()
	_, err := dryRun(t, address)
	wantError(t, err, reason)
}

// wantReady expects a dry run to pass, with exactly one unchecked condition for each text.
func wantReady(t *testing.T, address string, unchecked ...string) {
	t.Helper()
	s, err := dryRun(t, address)
	got := s.(sink.PartialChecker).Unchecked()
	if err != nil {
		t.Errorf("%s: the dry run failed with %v, want it to pass", address, err)
	}
	if !slices.EqualFunc(got, unchecked, strings.Contains) {
		t.Errorf("%s: got the unchecked conditions %q, want %q", address, got, unchecked)
	}
}

func wantUnchecked(t *testing.T, s sink.Sink, condition string) {
	t.Helper()
	if got := s.(sink.PartialChecker).Unchecked(); !slices.Contains(got, condition) {
		t.Errorf("not checked: %q, want %q", got, condition)
	}
}

func TestKafkaDryRun(t *testing.T) {
	t.Parallel()
	const replicas = "min.insync.replicas"
	server := startKafkaWithUsers(t)
	sender := "kafka://sender:secret@" + server
	wantReady(t, sender+"/outbox.event.order", replicas)
	wantReady(t, sender, "each event has a topic outbox.event.*", replicas)
	wantNotReady(t, sender+"/other", "may not access topic other")
	wantNotReady(t, "kafka://inbox:secret@"+server, "may not write to topic outbox.event.*")

	b := startKafka(t)
	wantReady(t, "kafka://"+b.server+"/new?create=true", "create a missing topic new", replicas)
	wantNotReady(t, "kafka://"+b.server+"/a:b?create=true", "invalid topic name")
	client, err := kgo.NewClient(kgo.SeedBrokers(b.server))
	must(t, err)
	defer client.Close()
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
	must(t, err)
	if len(all.Topics) > 0 {
		t.Errorf("a dry run has created the topic %s", *all.Topics[0].Topic)
	}
}

// A broker that wants a login closes the connection at the first request, and may take its time.
func TestKafkaClosesNewConnections(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, 40 * time.Millisecond, 250 * time.Millisecond, 400 * time.Millisecond} {
		var servers []string
		for range 2 {
			b := startFakeKafka(t)
			b.kafka.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
				b.kafka.KeepControl()
				time.Sleep(delay)
				return nil, errors.New("log in first"), true
			})
			servers = append(servers, b.server)
			wantNotReady(t, "kafka://"+strings.Join(servers, ","), "or a login")
		}
	}
}

func TestNATSDryRun(t *testing.T) {
	t.Parallel()
	const publish = "may publish to"
	b := startNATS(t)
	at := "nats://" + b.server
	js := jetStream(t, b.server)
	wantReady(t, b.Address, "create the stream OUTBOX", publish)
	if _, err := js.Stream(t.Context(), "OUTBOX"); !errors.Is(err, jetstream.ErrStreamNotFound) {
		t.Errorf("a dry run has created the stream: %v", err)
	}
	wantNotReady(t, at, "no stream takes")
	wantNotReady(t, at+"/a..b?create=true", "has an empty part")

	b.Allow(t, "order")
	wantReady(t, at, "OUTBOX takes only some", publish)
	b.Allow(t, "*")
	wantReady(t, at, publish)

	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "mute", NoAck: true})
	must(t, err)
	wantNotReady(t, at+"/mute", "no_ack")
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "sealed"})
	must(t, err)
	_, err = js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "sealed", Sealed: true})
	must(t, err)
	wantNotReady(t, at+"/sealed", "is sealed")

	b.Stop()
	b.settings = documentedUsers(t, "conf")
	b.Start()
	wantReady(t, "nats://sender:secret@"+b.server, "whether a stream takes", publish)
}

func rabbitMQDryRun(t *testing.T, b *Broker) {
	const (
		publish = "may publish to"
		bound   = "a queue is bound"
	)
	at := "amqp://" + b.server + "/least"
	wantReady(t, at, bound, publish)
	wantReady(t, at+"?create=exchange", bound, publish)
	wantReady(t, at+"?exchange=new&create=true", "may create the exchange new", "create and bind the queue outbox", publish)
	wantNotReady(t, at+"?exchange=new", "no exchange 'new'")
	wantNotReady(t, at+"?exchange=&key=outbox", "no queue is called outbox")
	wantNotReady(t, at+"?exchange=amq.new&create=exchange", "reserves names")
	wantNotReady(t, at+"?exchange=&key=", "both empty")
	wantNotReady(t, at+"?key="+strings.Repeat("k", 256), "longer than the 255 bytes")
	wantNotReady(t, at+"?max-bytes=0", "max-bytes is 0")

	declareBilling(t, amqpChannelIn(t, b, "least"), nil)
	wantReady(t, at+"?exchange=&key=billing", publish)
	wantReady(t, at+"?exchange=&key={type}&ordered=false", "the queues * exist", publish)
	wantReady(t, at+"?key=", bound, publish)
	awaitQueue(t, b, "least", "billing", 0, 0)
}

func TestRedisDryRun(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	addRedisUsers(t, b, "")
	sender := "redis://sender:secret@" + b.server
	wantReady(t, b.Address+"?stream=events")
	wantReady(t, b.Address, "each key outbox.event.*")
	wantReady(t, sender+"?stream=outbox.event.all", "the key outbox.event.all is a stream")
	addRedisUsers(t, b, "-info -wait")
	wantReady(t, sender+"?stream=outbox.event.all", "the key outbox.event.all is a stream", "maxmemory-policy", "failover")
	wantNotReady(t, sender+"?stream=other", "may not write to the stream other")
	wantNotReady(t, sender+"?replicas=1", "'wait' command")
	wantNotReady(t, sender+"/1", "'select' command")
	wantNotReady(t, b.Address+"?replicas=1", "0 of 1 replicas")
	wantNotReady(t, b.Address+"?stream=", "option stream is empty")
	if keys, err := redisClient(t, b).Keys(t.Context(), "*").Result(); err != nil || len(keys) > 0 {
		t.Errorf("a dry run has created the keys %q, %v", keys, err)
	}
	must(t, openUnchecked(t, b.Address+"?stream=").Handle(t.Context(), newEvent("order"))) // as in earlier releases

	addRedisUsers(t, b, "+select +type")
	wantReady(t, sender+"/1?stream=outbox.event.all")

	awaitAnswer(t, b, "OK", "set", "text", "a")
	wantNotReady(t, b.Address+"?stream=text", "the key text is not a stream")
	awaitAnswer(t, b, "OK", "config", "set", "min-replicas-to-write", "1")
	wantNotReady(t, b.Address, "NOREPLICAS")
	awaitAnswer(t, b, "OK", "config", "set", "min-replicas-to-write", "0")
	b.Fill(t)
	wantNotReady(t, b.Address, "OOM")
}
