package debezium

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink/brokertest/kraft"
)

const (
	orders     = 100
	orderTopic = "outbox.event.order"
	oldInsert  = "INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', $1::int, 'OrderPaid', $2)"
)

// TestSwitchOver follows the steps of docs/debezium.md while publishers write, Connect is behind,
// and the consumer lags. The consumer gets every event once, and in order.
func TestSwitchOver(t *testing.T) {
	tier.In(t, tier.Debezium)
	t.Run("defaults", func(t *testing.T) { switchOver(t) })
	// Heartbeats move the connector's offset without any event.
	t.Run("heartbeats", func(t *testing.T) { switchOver(t, "heartbeat.interval.ms=500") })
}

func switchOver(t *testing.T, settings ...string) {
	cluster, server := realServers(t)
	db := pgtest.DatabaseOn(t, server)
	db.Exec(t, `DROP SCHEMA events CASCADE;
		CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL,
			aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload jsonb);
		CREATE TABLE orders (id int PRIMARY KEY, events int NOT NULL)`)
	throttleConnector(t, cluster, 200_000)
	connect := Start(t, Options{
		Kafka:      cluster.Address(),
		Settings:   []string{"offset.flush.interval.ms=1000"},
		Connectors: []Connector{{Name: "debezium", Database: db.URL, Settings: settings}},
	})
	shell := newShell(t, db, strings.NewReplacer("a:9092", cluster.Address(), "http://connect:8083", connect.URL, "outbox run", "exec outbox run"))
	connect.AwaitStreaming()
	load := startLoad(t, db)
	reader := &consumer{client: newConsumer(t, cluster.Address(), kgo.ConsumeTopics(orderTopic)), last: map[int]int{}}
	reader.consume(t, 50)

	// Steps 1 to 3, with a backlog that takes Connect over half a minute.
	must(t, shell("outbox migrate up").Run())
	_, err := cluster.Admin.CreateTopic(t.Context(), 1, 1, nil, "outbox.event.switchover")
	must(t, err)
	for i := range 1000 {
		must(t, load.publish(i%orders, 9000))
	}
	switchLSN := installTrigger(t, db, "outboxevent")
	read(t, cluster.Address(), "outbox.event.switchover", 1)
	overtaken := count(t, db, "SELECT count(*) - 1 FROM outboxevent") - recordCount(t, cluster)
	if overtaken <= 0 {
		t.Fatal("Connect is not behind, so the test would prove nothing")
	}

	// Steps 4 and 5.
	awaitOffset(t, shell, switchLSN)
	must(t, shell(fromPage(t, "-X DELETE")).Run())
	pgtest.Eventually(t, func() error {
		_, err := db.Pool.Exec(t.Context(), fromPage(t, "pg_drop_replication_slot"))
		return err
	})

	// Step 7. The keys are identical, so step 6 does not wait for the consumer.
	relay := shell(fromPage(t, "outbox run"))
	must(t, relay.Start())
	t.Cleanup(func() { _ = relay.Wait() })
	reader.consume(t, 50)
	load.await(t, 200)

	// Step 8.
	publish := strings.NewReplacer(`'{"amount": 4200}'`, "$2", "42", "$1::int").Replace(fromPage(t, "SELECT events.publish"))
	load.statement.Store(&publish)
	load.await(t, 200)
	load.stop()
	db.Exec(t, "DROP TABLE outboxevent")

	pgtest.Eventually(t, func() error {
		if count(t, db, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL") > 0 {
			return errors.New("events are still undelivered")
		}
		return nil
	})
	committed := count(t, db, "SELECT sum(events) FROM orders")
	if got := recordCount(t, cluster); got != committed {
		t.Fatalf("Kafka has %d records for %d committed events", got, committed)
	}
	reader.consume(t, committed-100)
	t.Logf("%d events arrived in order, %d of them from Outbox; LastEvent had overtaken %d",
		committed, count(t, db, "SELECT count(*) FROM events.outbox"), overtaken)
}

// newShell builds the CLI, and returns a function that prepares one of the page's commands.
func newShell(t *testing.T, db *pgtest.DB, adapt *strings.Replacer) func(script string) *exec.Cmd {
	dir := t.TempDir()
	build := exec.Command("go", "build", "-C", "../../../cmd/outbox", "-ldflags=-s -w", "-o", dir, ".")
	build.Stderr = os.Stderr
	must(t, build.Run())
	return func(script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", adapt.Replace(script))
		cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "DATABASE_URL=" + db.URL, "OUTBOX_LOG_LEVEL=warn"}
		cmd.Stderr = os.Stderr
		return cmd
	}
}

func throttleConnector(t *testing.T, cluster *kraft.Cluster, bytesPerSecond float64) {
	results, err := cluster.Admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("connector-producer-debezium-0")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: bytesPerSecond}},
	}})
	must(t, err)
	must(t, results[0].Err)
}

// awaitOffset is step 4. It waits for as long as the offset keeps moving.
func awaitOffset(t *testing.T, shell func(string) *exec.Cmd, switchLSN int64) {
	var lsn int64
	for lsn < switchLSN {
		pgtest.Eventually(t, func() error {
			output, err := shell(fromPage(t, "/offsets")).Output()
			must(t, err)
			var stored struct {
				Offsets []struct{ Offset struct{ LSN int64 } }
			}
			must(t, json.Unmarshal(output, &stored))
			if len(stored.Offsets) == 0 || stored.Offsets[0].Offset.LSN <= lsn {
				return fmt.Errorf("the offset stays before %d: %s", switchLSN, output)
			}
			lsn = stored.Offsets[0].Offset.LSN
			return nil
		})
	}
}

func count(t *testing.T, db *pgtest.DB, query string) (n int) {
	t.Helper()
	must(t, db.Pool.QueryRow(t.Context(), query).Scan(&n))
	return n
}

func recordCount(t *testing.T, cluster *kraft.Cluster) (n int) {
	t.Helper()
	ends, err := cluster.Admin.ListEndOffsets(t.Context(), orderTopic)
	must(t, errors.Join(err, ends.Error()))
	ends.Each(func(end kadm.ListedOffset) { n += int(end.Offset) })
	return n
}

// load publishes about 200 events a second, and numbers the events of each order.
type load struct {
	db        *pgtest.DB
	statement atomic.Pointer[string]
	published atomic.Int64
	stop      func()
}

func startLoad(t *testing.T, db *pgtest.DB) *load {
	ctx, cancel := context.WithCancel(t.Context())
	var publishers sync.WaitGroup
	l := &load{db: db, stop: func() {
		cancel()
		publishers.Wait()
	}}
	t.Cleanup(l.stop)
	l.statement.Store(new(oldInsert))
	pace := time.Tick(5 * time.Millisecond)
	for range 3 {
		publishers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				<-pace
				if err := l.publish(i%orders, 0); err != nil {
					t.Errorf("a publisher failed: %v", err)
					return
				}
			}
		})
	}
	return l
}

func (l *load) publish(order, padding int) error {
	defer l.published.Add(1)
	ctx := context.Background()
	return pgx.BeginFunc(ctx, l.db.Pool, func(tx pgx.Tx) error {
		var n int
		err := tx.QueryRow(ctx, "INSERT INTO orders VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET events = orders.events + 1 RETURNING events", order).Scan(&n)
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, *l.statement.Load(), order, fmt.Sprintf(`{"n": %d, "text": %q}`, n, strings.Repeat("x", padding)))
		return err
	})
}

// await waits for n more events.
func (l *load) await(t *testing.T, n int64) {
	want := l.published.Load() + n
	pgtest.Eventually(t, func() error {
		if l.published.Load() < want {
			return errors.New("the publishers have stalled")
		}
		return nil
	})
}

// consumer knows only Debezium's default form: a key and a value with schemas, and the header id.
type consumer struct {
	client *kgo.Client
	last   map[int]int // the number of each order's latest event
}

func (c *consumer) consume(t *testing.T, n int) {
	t.Helper()
	for _, r := range poll(t, c.client, n) {
		var key struct {
			Order int `json:"payload,string"`
		}
		var value struct{ Payload string }
		var data struct{ N int }
		must(t, uuid.Validate(header(r, "id")))
		must(t, json.Unmarshal(r.Key, &key))
		must(t, json.Unmarshal(r.Value, &value))
		must(t, json.Unmarshal([]byte(value.Payload), &data))
		if data.N != c.last[key.Order]+1 {
			t.Fatalf("order %d: event %d follows event %d", key.Order, data.N, c.last[key.Order])
		}
		c.last[key.Order] = data.N
	}
}
