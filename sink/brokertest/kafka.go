package brokertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/sink/brokertest/kraft"
)

// listener reports the broker's advertised address, if it has one, instead of its own.
type listener struct {
	net.Listener
	b *Broker
}

func (l listener) Addr() net.Addr {
	if l.b.advertised == "" {
		return l.Listener.Addr()
	}
	addr, _ := net.ResolveTCPAddr("tcp", l.b.advertised)
	return addr
}

// startKafka runs Apache Kafka if a version is requested, and otherwise the simulator.
func startKafka(t testing.TB) *Broker {
	if kraft.Requested() != "" {
		return RealKafka(t, kraft.Options{})
	}
	return startFakeKafka(t)
}

// startFakeKafka runs franz-go's simulator, which keeps its data over a restart.
func startFakeKafka(t testing.TB) *Broker {
	onlyFor(t, "kafka")
	dir := t.TempDir()
	port := freePort(t)
	server := fmt.Sprintf("127.0.0.1:%d", port)
	var full atomic.Bool
	b := &Broker{server: server, Address: "kafka://" + server + "/outbox.event.{aggregate_type}?create=true"}
	listen := func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		return listener{l, b}, err
	}
	b.Start = func() {
		awaitClosed(server)
		opts := []kfake.Opt{kfake.ListenFn(listen), kfake.NumBrokers(1), kfake.Ports(port), kfake.DataDir(dir), kfake.AllowAutoTopicCreation(), kfake.DefaultNumPartitions(4)}
		_ = os.Remove(filepath.Join(dir, "sasl.json")) // It holds the previous start's password.
		if b.Password != "" {
			opts = append(opts, kfake.EnableSASL(), kfake.Superuser("PLAIN", "outbox", b.Password))
		}
		if b.secure != nil {
			opts = append(opts, kfake.TLS(b.secure))
		}
		cluster, err := kfake.NewCluster(opts...)
		if err != nil {
			t.Error(err)
			return
		}
		b.kafka = cluster
		cluster.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			cluster.KeepControl()
			return refusal(request.(*kmsg.ProduceRequest), kerr.KafkaStorageError), nil, full.Load()
		})
	}
	b.Fill = func(testing.TB) { full.Store(true) }
	b.Drain = func(testing.TB) { full.Store(false) }
	b.Stop = func() { b.kafka.Close() }
	b.Allow = func(t testing.TB, aggregateTypes ...string) { createTopics(t, server, aggregateTypes) }
	b.Read = func(t testing.TB) []Message { return readKafka(t, server, "outbox.event.") }
	b.Start()
	t.Cleanup(func() { b.Stop() })
	return b
}

// createTopics creates the topic of each aggregate type. Existing topics are kept.
func createTopics(t testing.TB, server string, aggregateTypes []string) {
	t.Helper()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(server))
	must(t, err)
	defer admin.Close()
	for _, name := range aggregateTypes {
		_, err := admin.CreateTopic(t.Context(), -1, -1, nil, "outbox.event."+name)
		if !errors.Is(err, kerr.TopicAlreadyExists) {
			must(t, err)
		}
	}
}

// refusal returns a response that fails every partition of the request with reason.
func refusal(request *kmsg.ProduceRequest, reason *kerr.Error) *kmsg.ProduceResponse {
	answer := request.ResponseKind().(*kmsg.ProduceResponse)
	for _, t := range request.Topics {
		topic := kmsg.NewProduceResponseTopic()
		topic.Topic = t.Topic
		topic.TopicID = t.TopicID
		for _, p := range t.Partitions {
			partition := kmsg.NewProduceResponseTopicPartition()
			partition.Partition = p.Partition
			partition.ErrorCode = reason.Code
			topic.Partitions = append(topic.Partitions, partition)
		}
		answer.Topics = append(answer.Topics, topic)
	}
	return answer
}

// readKafka returns all messages of the topics whose names start with prefix.
func readKafka(t testing.TB, server, prefix string) (list []Message) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(server), kgo.ConsumeRegex(), kgo.ConsumeTopics("^"+regexp.QuoteMeta(prefix)), kgo.FetchMaxWait(100*time.Millisecond))
	must(t, err)
	defer client.Close()
	for n := countRecords(ctx, t, client, prefix); len(list) < n; {
		must(t, ctx.Err())
		for r := range client.PollFetches(ctx).RecordsAll() {
			m := Message{Headers: map[string]string{}, Body: string(r.Value), Partition: r.Partition}
			for _, h := range r.Headers {
				m.Headers[h.Key] = string(h.Value)
			}
			list = append(list, m)
		}
	}
	return list
}

// countRecords asks only for the topics that begin with prefix, because parallel tests delete
// others.
func countRecords(ctx context.Context, t testing.TB, client *kgo.Client, prefix string) (n int) {
	t.Helper()
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	must(t, err)
	request := kmsg.NewPtrListOffsetsRequest()
	for _, topic := range all.Topics {
		asked := kmsg.ListOffsetsRequestTopic{Topic: *topic.Topic}
		for _, p := range topic.Partitions {
			asked.Partitions = append(asked.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: p.Partition, CurrentLeaderEpoch: -1, Timestamp: -1})
		}
		if strings.HasPrefix(asked.Topic, prefix) {
			request.Topics = append(request.Topics, asked)
		}
	}
	ends, err := request.RequestWith(ctx, client)
	must(t, err)
	for _, topic := range ends.Topics {
		for _, p := range topic.Partitions {
			must(t, kerr.ErrorForCode(p.ErrorCode))
			n += int(p.Offset)
		}
	}
	return n
}
