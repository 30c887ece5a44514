package bench

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// warmKafka produces and consumes for a while, so that the broker's JVM compiles its code before
// anything is measured. Most requests have one record, and some have many.
func warmKafka(b *testing.B, address string, length time.Duration) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), length+startTimeout)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DefaultProduceTopic("warm-up"), kgo.ConsumeTopics("warm-up"),
		kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
	must(b, err)
	defer client.Close()
	headers, data := kafkaSample()
	end := time.Now().Add(length)
	for request := 0; time.Now().Before(end); request++ {
		size := 1
		if request%100 == 0 {
			size = 500
		}
		records := make([]*kgo.Record, size)
		for i := range records {
			records[i] = &kgo.Record{Key: []byte(aggregateKey(request + i)), Headers: headers, Value: data}
		}
		must(b, client.ProduceSync(ctx, records...).FirstErr())
		consume(ctx, b, client, size)
	}
	flushDisks()
}

// consume reads and discards a number of records.
func consume(ctx context.Context, b *testing.B, client *kgo.Client, records int) {
	b.Helper()
	for records > 0 {
		fetches := client.PollFetches(ctx)
		must(b, fetches.Err())
		records -= fetches.NumRecords()
	}
}

// flushDisks writes Kafka's files to disk now. The kernel would do that half a minute later, and
// delay PostgreSQL's commits during another measurement.
func flushDisks() { syscall.Sync() }

// kafkaSample is [sample] for Kafka's client.
func kafkaSample() (list []kgo.RecordHeader, data []byte) {
	headers, data := sample("ce_")
	for _, h := range headers {
		list = append(list, kgo.RecordHeader{Key: h.Name, Value: []byte(h.Value)})
	}
	return list, data
}
