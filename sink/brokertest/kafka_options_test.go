package brokertest

import (
	"cmp"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
)

// producerHooks counts the calls of the client's hooks, and adds a header as a tracer would.
type producerHooks struct{ partitioned, written, confirmed atomic.Int64 }

func (*producerHooks) OnProduceRecordBuffered(r *kgo.Record) {
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: "context", Value: fmt.Append(nil, r.Context != nil)})
}

func (h *producerHooks) OnProduceRecordPartitioned(*kgo.Record, int32) { h.partitioned.Add(1) }

func (h *producerHooks) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	if m.CompressedBytes < m.UncompressedBytes {
		h.written.Add(int64(m.NumRecords))
	}
}

func (h *producerHooks) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err == nil && r.Offset == h.confirmed.Load() {
		h.confirmed.Add(1)
	}
}

func TestKafkaProducerOptions(t *testing.T) {
	t.Parallel()
	last := kgo.BasicConsistentPartitioner(func(string) func(*kgo.Record, int) int {
		return func(_ *kgo.Record, n int) int { return n - 1 }
	})
	for _, acks := range []kgo.Acks{kgo.AllISRAcks(), kgo.LeaderAck(), kgo.NoAck()} {
		b := startFakeKafka(t)
		hooks := new(producerHooks)
		s, _ := openWith(t, "kafka://"+b.server+"/other?create=true", kafka.SchemeWith(
			kgo.WithHooks(hooks), kgo.RecordPartitioner(last), kgo.ProducerBatchCompression(kgo.GzipCompression()),
			kgo.RequiredAcks(acks), kgo.DisableIdempotentWrite(), kgo.MetadataMinAge(10*time.Second),
			kgo.DefaultProduceTopic("outbox.event.all"), kgo.DefaultProduceTopicAlways()))
		must(t, cmp.Or(sendAll(t, s, numbered(20, 5, "order")...)...))
		pgtest.Eventually(t, func() error {
			right := slices.DeleteFunc(b.Read(t), func(m Message) bool { return m.Partition != 3 || m.Headers["context"] != "true" })
			if len(right) != 20 {
				return fmt.Errorf("%d messages have the partition and the header", len(right))
			}
			return nil
		})
		if calls := [3]int64{hooks.partitioned.Load(), hooks.written.Load(), hooks.confirmed.Load()}; calls != [3]int64{20, 20, 20} {
			t.Errorf("partitioned, written and confirmed: %v", calls)
		}
	}
}

// produced is a record batch that the simulator has got, with its request.
type produced struct {
	*kmsg.ProduceRequest
	batch kmsg.RecordBatch
}

// produceWith sends 200 events to a new simulator, and returns their batches.
func produceWith(t *testing.T, query string, opts ...kgo.Opt) (all []produced) {
	t.Helper()
	b := startFakeKafka(t)
	var mu sync.Mutex
	missing := int32(200)
	b.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
		mu.Lock()
		defer mu.Unlock()
		if produce, ok := request.(*kmsg.ProduceRequest); ok {
			for _, topic := range produce.Topics {
				for _, partition := range topic.Partitions {
					p := produced{ProduceRequest: produce}
					must(t, p.batch.ReadFrom(partition.Records))
					all = append(all, p)
					missing -= p.batch.NumRecords
				}
			}
		}
		return nil, nil, false
	})
	scheme := kafka.SchemeWith(append(opts, kgo.AllowAutoTopicCreation())...)
	s, _ := openWith(t, "kafka://"+b.server+"/outbox.event.{aggregate_type}"+query, scheme)
	must(t, cmp.Or(sendAll(t, s, numbered(200, 20, "order", strings.Repeat("x", 200))...)...))
	pgtest.Eventually(t, func() error {
		mu.Lock()
		defer mu.Unlock()
		if missing != 0 {
			return fmt.Errorf("%d records are missing", missing)
		}
		return nil
	})
	return all
}

func wantOfAll(t *testing.T, what string, all []produced, holds func(produced) bool) {
	t.Helper()
	if slices.ContainsFunc(all, func(p produced) bool { return !holds(p) }) {
		t.Errorf("%s does not apply to every batch", what)
	}
}

// Each producer option of franz-go works, or does not disturb the sink.
func TestKafkaEveryProducerOption(t *testing.T) {
	t.Parallel()
	gzip, err := kgo.DefaultCompressor(kgo.GzipCompression())
	must(t, err)
	zipped := func(p produced) bool { return p.batch.Attributes == int16(kgo.CodecGzip) }
	small := func(p produced) bool { return p.batch.Length < 2000 }
	working := map[string]struct {
		option kgo.Opt
		holds  func(produced) bool
	}{
		"DisableIdempotentWrite":   {kgo.DisableIdempotentWrite(), func(p produced) bool { return p.batch.ProducerID == -1 }},
		"ProduceRequestTimeout":    {kgo.ProduceRequestTimeout(time.Minute), func(p produced) bool { return p.TimeoutMillis == 60_000 }},
		"ProducerBatchCompression": {kgo.ProducerBatchCompression(kgo.GzipCompression()), zipped},
		"WithCompressor":           {kgo.WithCompressor(gzip), zipped},
		"ProducerBatchMaxBytes":    {kgo.ProducerBatchMaxBytes(2000), small},
		"ProducerBatchMaxBytesFn":  {kgo.ProducerBatchMaxBytesFn(func(string) int32 { return 2000 }), small},
	}
	for name, w := range working {
		wantOfAll(t, name, produceWith(t, "", w.option), w.holds)
	}

	ignored := map[string]kgo.Opt{
		"AllowIdempotentProduceCancellation":  kgo.AllowIdempotentProduceCancellation(),
		"ManualFlushing":                      kgo.ManualFlushing(),
		"MaxBufferedBytes":                    kgo.MaxBufferedBytes(1),
		"MaxBufferedRecords":                  kgo.MaxBufferedRecords(1),
		"MaxProduceRequestsInflightPerBroker": kgo.MaxProduceRequestsInflightPerBroker(2),
		"ProducerLinger":                      kgo.ProducerLinger(10 * time.Millisecond),
		"RackAwarePartitioning":               kgo.RackAwarePartitioning(),
		"RecordDeliveryTimeout":               kgo.RecordDeliveryTimeout(time.Minute),
		"RecordRetries":                       kgo.RecordRetries(1),
		"StreamingCompression":                kgo.StreamingCompression(),
		"TransactionTimeout":                  kgo.TransactionTimeout(time.Minute),
		"TransactionalID":                     kgo.TransactionalID("billing"),
		"UnknownTopicRetries":                 kgo.UnknownTopicRetries(1),
	}
	for name, option := range ignored {
		opts := []kgo.Opt{option, kgo.Rack("a")}
		if name == "MaxProduceRequestsInflightPerBroker" {
			opts = append(opts, kgo.DisableIdempotentWrite()) // franz-go demands that
		}
		wantOfAll(t, "sending without a transaction", produceWith(t, "", opts...), func(p produced) bool { return p.TransactionID == nil })
	}

	tested := []string{
		"DefaultProduceTopic", "DefaultProduceTopicAlways", "RecordPartitioner", // TestKafkaProducerOptions
		"RequiredAcks",                                                 // TestKafkaOldProtocols
		"ProducerOnDataLossDetected", "StopProducerOnDataLossDetected", // TestKafkaDataLoss
	}
	tested = slices.AppendSeq(slices.AppendSeq(tested, maps.Keys(working)), maps.Keys(ignored))
	slices.Sort(tested)
	doc, err := exec.Command("go", "doc", "-all", "github.com/twmb/franz-go/pkg/kgo").Output()
	must(t, err)
	var offered []string
	for _, match := range regexp.MustCompile(`(?m)^func (\w+)\(.*\) ProducerOpt$`).FindAllSubmatch(doc, -1) {
		offered = append(offered, string(match[1]))
	}
	if !slices.Equal(tested, offered) {
		t.Errorf("franz-go has the options\n%v, but the tests have\n%v", offered, tested)
	}
}

func TestKafkaOldProtocols(t *testing.T) {
	t.Parallel()
	noIDs := kversion.Stable()
	noIDs.SetMaxKeyVersion(kmsg.Metadata.Int16(), 9)
	for name, versions := range map[string]*kversion.Versions{"2.0": kversion.V2_0_0(), "2.1": kversion.V2_1_0(), "no ids": noIDs, "newest": nil} {
		for number, acks := range map[int16]kgo.Acks{-1: kgo.AllISRAcks(), 0: kgo.NoAck(), 1: kgo.LeaderAck()} {
			all := produceWith(t, "?compression=zstd", kgo.MaxVersions(versions), kgo.RequiredAcks(acks), kgo.DisableIdempotentWrite())
			wantOfAll(t, name+": acks", all, func(p produced) bool { return p.Acks == number })
			wantOfAll(t, name+": zstd from version 7", all, func(p produced) bool { return (p.batch.Attributes != 0) == (p.Version >= 7) })
			wantOfAll(t, name+": a topic", all, func(p produced) bool { return p.Version < 13 || p.Topics[0].TopicID != [16]byte{} })
		}
	}
}

func TestKafkaRequestLimits(t *testing.T) {
	t.Parallel()
	format := kmsg.NewRequestFormatter(kmsg.FormatterClientID("outbox"))
	for limit := 1500; limit < 100_000; limit = limit * 3 / 2 {
		for _, versions := range []*kversion.Versions{kversion.V2_1_0(), kversion.Stable()} {
			query := fmt.Sprint("?request-timeout=45s&max-bytes=", limit)
			wantOfAll(t, query, produceWith(t, query, kgo.MaxVersions(versions)), func(p produced) bool {
				return len(format.AppendRequest(nil, p.ProduceRequest, 0)) <= limit && p.TimeoutMillis == 45_000
			})
		}
	}
	for _, value := range []string{"", "30", "0s", "-1s", "soon"} {
		_, err := sink.Parse("kafka://localhost?request-timeout="+value, sink.Options{Source: "/test", Schemes: schemes})
		wantError(t, err, "option request-timeout")
	}
}

func TestKafkaDataLoss(t *testing.T) {
	t.Parallel()
	// lose lets the broker miss the record before the second event, and returns that event's result.
	lose := func(code *kerr.Error, logStart int64, option kgo.Opt) (_ sink.Sink, warnings int, _ error) {
		b := startFakeKafka(t)
		s, logs := openWith(t, b.Address, kafka.SchemeWith(option))
		events := numbered(2, 1, "order")
		sendUntilTaken(t, s, events[0])
		b.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
			produce, ok := request.(*kmsg.ProduceRequest)
			if !ok {
				return nil, nil, false
			}
			response := refusal(produce, code)
			response.Topics[0].Partitions[0].LogStartOffset = logStart
			return response, nil, true
		})
		err := s.Handle(t.Context(), events[1])
		return s, logs.count("records_may_be_lost"), err
	}
	for _, code := range []*kerr.Error{kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID} {
		topics := make(chan string)
		_, warnings, err := lose(code, 0, kgo.ProducerOnDataLossDetected(func(topic string, _ int32) { topics <- topic }))
		if err != nil || warnings != 1 {
			t.Fatalf("%s: %d warnings, %v", code.Message, warnings, err)
		}
		topic := <-topics
		if topic != "outbox.event.order" {
			t.Errorf("the callback got %s", topic)
		}

		s, _, err := lose(code, 0, kgo.StopProducerOnDataLossDetected())
		wantError(t, err, code.Message)
		awaitFailure(t, s, "order", dispatch.ScopeReceiver, "has stopped the sink")

		_, warnings, err = lose(code, 1, kgo.StopProducerOnDataLossDetected())
		if err != nil || warnings > 0 {
			t.Errorf("%s after the retention: %d warnings, %v", code.Message, warnings, err)
		}
	}
}
