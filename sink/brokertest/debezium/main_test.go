package debezium

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/sink/brokertest/kraft"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// realServers starts Kafka, and a PostgreSQL that Debezium can read.
func realServers(t *testing.T) (*kraft.Cluster, *temppg.Server) {
	t.Helper()
	server := pgtest.Cluster(t, func(o *temppg.Options) { o.Settings = PostgresSettings(t) })
	return kraft.Start(t, kraft.Options{Settings: []string{"num.partitions=6"}}), server
}

// fromPage returns the code block of docs/debezium.md that contains part.
func fromPage(t *testing.T, part string) string {
	t.Helper()
	for _, block := range documented.Blocks(t, "../../../docs/debezium.md") {
		if strings.Contains(block.Text, part) {
			return block.Text
		}
	}
	t.Fatalf("the page has no block with %q", part)
	return ""
}

// installTrigger runs the page's script for a table, and returns its switch_lsn.
func installTrigger(t *testing.T, db *pgtest.DB, table string) (lsn int64) {
	t.Helper()
	script := strings.ReplaceAll(fromPage(t, "CREATE TRIGGER"), "outboxevent", table)
	conn := db.Connect(t)
	defer conn.Close(t.Context())
	results, err := conn.PgConn().Exec(t.Context(), script).ReadAll()
	must(t, err)
	for _, result := range results {
		for _, row := range result.Rows {
			lsn, err = strconv.ParseInt(string(row[0]), 10, 64)
			must(t, err)
		}
	}
	return lsn
}

func newConsumer(t *testing.T, broker string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(broker), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.FetchMaxWait(100*time.Millisecond))...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

// poll waits for the consumer's next n records.
func poll(t *testing.T, consumer *kgo.Client, n int) (records []*kgo.Record) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for len(records) < n {
		records = append(records, consumer.PollRecords(ctx, n-len(records)).Records()...)
		if ctx.Err() != nil {
			t.Fatalf("%d of %d records have arrived in %s", len(records), n, consumer.GetConsumeTopics())
		}
	}
	return records
}

// read waits for the first n records of a topic.
func read(t *testing.T, broker, topic string, n int) []*kgo.Record {
	t.Helper()
	consumer := newConsumer(t, broker, kgo.ConsumeTopics(topic))
	defer consumer.Close()
	return poll(t, consumer, n)
}

func header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
