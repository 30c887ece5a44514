package brokertest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	redisclient "github.com/redis/go-redis/v9"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	natsclient "github.com/nats-io/nats.go"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

const (
	// receiveFrom and receiveInto name the environment variables that make the test binary run as a
	// receiving service.
	receiveFrom = "OUTBOX_TEST_RECEIVE_FROM"
	receiveInto = "OUTBOX_TEST_RECEIVE_INTO"

	received = `CREATE TABLE received (at BIGSERIAL, source TEXT, id TEXT, subject TEXT, n BIGINT, PRIMARY KEY (source, id))`
)

// withOption adds an option, such as "group=billing", to an address.
func withOption(address, option string) string {
	if strings.Contains(address, "?") {
		return address + "&" + option
	}
	return address + "?" + option
}

// withGroup gives an address the group outbox-test, unless it has one.
func withGroup(address string) string {
	if strings.Contains(address, "group=") {
		return address
	}
	return withOption(address, "group=outbox-test")
}

func openSource(address string, log zerolog.Logger) (sink.Source, error) {
	return sink.ParseSource(withGroup(address), sink.SourceOptions{Log: log, Schemes: schemes})
}

// receiveUntilKilled stores events in the table received. Every fifth attempt fails, before or
// after the commit.
func receiveUntilKilled(address string) {
	ctx := context.Background()
	source, err := openSource(address, zerolog.New(os.Stderr).Level(zerolog.ErrorLevel))
	if err != nil {
		panic(err)
	}
	db, err := pgx.Connect(ctx, os.Getenv(receiveInto))
	if err != nil {
		panic(err)
	}
	panic(source.Run(ctx, func(ctx context.Context, events []*cloudevent.Event) error {
		luck := rand.IntN(10)
		err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			var inserts pgx.Batch
			for _, e := range events {
				inserts.Queue(`INSERT INTO received (source, id, subject, n) VALUES ($1, $2, $3, ($4::jsonb->>'n')::bigint) ON CONFLICT DO NOTHING`,
					e.Source, e.ID, e.Subject, string(e.Data))
			}
			if err := tx.SendBatch(ctx, &inserts).Close(); err != nil {
				return err
			}
			if luck == 0 {
				return errors.New("bad luck before the commit")
			}
			return nil
		})
		if err == nil && luck == 1 {
			return errors.New("bad luck after the commit")
		}
		return err
	}))
}

// awaitReceiver waits until RabbitMQ has a queue for the receiver. Events sent earlier would not
// reach the receiver.
func awaitReceiver(t *testing.T, b *Broker) {
	t.Helper()
	if !strings.HasPrefix(b.Address, "amqp") {
		return
	}
	conn, err := amqp.Dial("amqp://guest:guest@" + b.server)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	pgtest.Eventually(t, func() error {
		channel, err := conn.Channel()
		if err != nil {
			return err
		}
		defer channel.Close()
		queue, err := channel.QueueDeclarePassive("outbox-test", true, false, false, false, nil)
		if err == nil && queue.Consumers == 0 { // A consumer proves that the queue is bound.
			err = errors.New("nobody reads the queue")
		}
		return err
	})
}

// TestSources receives a sink's messages in two replicas. The replicas are killed repeatedly, their
// store fails, and the broker restarts. Every event must arrive, in order within its aggregate.
func TestSources(t *testing.T) {
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			into := pgtest.Database(t)
			b := start(t)
			if _, err := into.Pool.Exec(t.Context(), received); err != nil {
				t.Fatal(err)
			}
			if name == "rabbitmq" { // a killed broker can forget a binding: see lostBinding
				b.Address = strings.Replace(b.Address, "create=true", "create=exchange", 1)
			}
			deliver(t, db, open(t, b.Address))
			var replicas [2]*exec.Cmd
			launch := func(i int) {
				cmd := exec.Command(os.Args[0])
				cmd.Env = append(os.Environ(), receiveFrom+"="+b.Address, receiveInto+"="+into.URL)
				cmd.Stderr = os.Stderr
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				replicas[i] = cmd
			}
			end := func(i int) {
				_ = replicas[i].Process.Kill()
				_ = replicas[i].Wait()
			}
			for i := range replicas {
				launch(i)
				t.Cleanup(func() { end(i) })
			}
			awaitReceiver(t, b)
			const (
				steps      = 20
				aggregates = 50
			)
			for step := range steps {
				each := *events / steps
				if _, err := db.Pool.Exec(t.Context(), publish, step*each+1, (step+1)*each, aggregates); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
				switch step {
				case 2, 5, 8, 9, 11, 12, 13: // none after the restart: kfake waits for ever for a member that is killed while it joins
					end(step % 2)
					launch(step % 2)
				case 10:
					b.Stop()
				case 14:
					b.Start()
				}
			}
			waitUntil(t, db, *events, "published_at IS NOT NULL")
			pgtest.Eventually(t, func() error {
				var n int
				err := into.Pool.QueryRow(t.Context(), "SELECT count(*) FROM received").Scan(&n)
				if err == nil && n < *events {
					err = fmt.Errorf("%d events have arrived, want %d", n, *events)
				}
				return err
			})
			var disorder int
			if err := into.Pool.QueryRow(t.Context(), `SELECT count(*) FROM (SELECT n < lag(n) OVER (PARTITION BY subject ORDER BY at) AS late FROM received) r WHERE late`).Scan(&disorder); err != nil || disorder > 0 {
				t.Errorf("%d events came after a later one of their aggregate, %v", disorder, err)
			}
		})
	}
}

// write sends a raw message to each broker's destination for orders. Attribute names get the prefix
// of the broker's CloudEvents binding.
var write = map[string]func(ctx context.Context, b *Broker, attributes map[string]string, body string) error{
	"kafka": func(ctx context.Context, b *Broker, attributes map[string]string, body string) error {
		client, err := kgo.NewClient(kgo.SeedBrokers(b.server), kgo.AllowAutoTopicCreation())
		if err != nil {
			return err
		}
		defer client.Close()
		r := &kgo.Record{Topic: "outbox.event.order", Key: []byte("key"), Value: []byte(body)}
		for name, value := range attributes {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: "ce_" + name, Value: []byte(value)})
		}
		return client.ProduceSync(ctx, r).FirstErr()
	},
	"nats": func(ctx context.Context, b *Broker, attributes map[string]string, body string) error {
		conn, err := natsclient.Connect(b.server)
		if err != nil {
			return err
		}
		defer conn.Close()
		js, err := jetstream.New(conn)
		if err == nil {
			m := &natsclient.Msg{Subject: "outbox.event.order.1", Header: natsclient.Header{}, Data: []byte(body)}
			for name, value := range attributes {
				m.Header.Set("ce-"+name, value)
			}
			_, err = js.PublishMsg(ctx, m)
		}
		return err
	},
	"rabbitmq": func(ctx context.Context, b *Broker, attributes map[string]string, body string) error {
		conn, err := amqp.Dial("amqp://guest:guest@" + b.server)
		if err != nil {
			return err
		}
		defer conn.Close()
		channel, err := conn.Channel()
		if err == nil {
			m := amqp.Publishing{Headers: amqp.Table{}, Body: []byte(body)}
			for name, value := range attributes {
				m.Headers["cloudEvents:"+name] = []byte(value)
			}
			err = publishConfirmed(channel, "outbox", "order.Paid", m)
		}
		return err
	},
	"redis": func(ctx context.Context, b *Broker, attributes map[string]string, body string) error {
		client := redisclient.NewClient(&redisclient.Options{Addr: b.server})
		defer client.Close()
		values := []string{"data", body}
		for name, value := range attributes {
			values = append(values, "ce_"+name, value)
		}
		return client.XAdd(ctx, &redisclient.XAddArgs{Stream: "outbox.event.order", Values: values}).Err()
	},
}

// TestSourceSkips mixes a message that is not an event with valid events. The store must get it
// too. Events that the store did not accept are redelivered after a restart.
func TestSourceSkips(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Brokers, tier.Kafka)
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			s := open(t, withOption(b.Address, "format=structured"))
			var logs recordedLog
			run := func(store func(events []*cloudevent.Event) error) (end func()) {
				source, err := openSource(b.Address, zerolog.New(&logs))
				if err != nil {
					t.Fatal(err)
				}
				ctx, stop := contextOf(t)
				ended := make(chan error, 1)
				go func() {
					ended <- source.Run(ctx, func(_ context.Context, events []*cloudevent.Event) error { return store(events) })
				}()
				return func() {
					stop()
					if err := <-ended; err != nil {
						t.Error(err)
					}
				}
			}
			refused := make(chan struct{}, 1000)
			end := run(func([]*cloudevent.Event) error {
				refused <- struct{}{}
				return errors.New("no")
			})
			awaitReceiver(t, b)
			deliver(t, db, s)
			for from := 1; from < 100; from += 50 {
				if _, err := db.Pool.Exec(t.Context(), publish, from, from+49, 5); err != nil {
					t.Fatal(err)
				}
				waitUntil(t, db, from+49, "published_at IS NOT NULL")
				if from == 1 {
					<-refused
					if err := write[name](t.Context(), b, nil, "no event"); err != nil {
						t.Fatal(err)
					}
				}
			}
			end()
			var taken sync.Map // by id: an event can come twice
			end = run(func(events []*cloudevent.Event) error {
				for _, e := range events {
					taken.Store(e.ID, nil)
				}
				return nil
			})
			pgtest.Eventually(t, func() error {
				if n := len(maps.Collect(taken.Range)); n != 101 {
					return fmt.Errorf("%d events arrived, want 100 and the refused message", n)
				}
				return nil
			})
			logs.await(t, "message_skipped")
			end()
			t.Run("an inbox keeps refused messages", func(t *testing.T) { testKept(t, name, b) })
		})
	}
}

// consume runs an inbox on a new source until the returned function is called.
func consume(t *testing.T, b *Broker, db outbox.Querier) (end func()) {
	t.Helper()
	address := b.Address
	if strings.HasPrefix(address, "kafka") || strings.HasPrefix(address, "nats") {
		// These brokers take seconds to hand a consumer group over. A new group receives all
		// messages again immediately.
		address += "&group=" + uuid.NewString()
	}
	source, err := openSource(address, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	in, err := inbox.New(inbox.Config{DB: db})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := contextOf(t)
	ended := make(chan error, 1)
	go func() { ended <- in.Consume(ctx, source) }()
	return func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

// answerless is a database whose answers are lost after the commit, once an event meets a
// condition.
type answerless struct {
	*pgtest.DB
	condition string
}

func (db answerless) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if _, err := db.Pool.Exec(ctx, sql, args...); err != nil {
		return db.Pool.QueryRow(ctx, sql, args...)
	}
	return db.Pool.QueryRow(ctx, "SELECT 0 WHERE NOT EXISTS (SELECT FROM events.outbox WHERE "+db.condition+")")
}

// testKept sends a message that is not an event, and an event that cannot be stored. Each must
// become one dead letter that contains the whole message, even though the first is redelivered
// after it was stored.
func testKept(t *testing.T, name string, b *Broker) {
	db := pgtest.Database(t)
	send := func(attributes map[string]string, body string) {
		t.Helper()
		if err := write[name](t.Context(), b, attributes, body); err != nil {
			t.Fatal(err)
		}
	}
	const noEvent = `payload -> 'data' @> '{"body_base64": "AP8=", "headers": [{"value_base64": "/g=="}, {"value": "b"}]}'`
	const badEvent = `payload -> 'data' @> '{"body": "\"\\u0000\"", "headers": [{"value": "/s"}]}'`
	send(map[string]string{"a": "\xfe", "b": "b"}, "\x00\xff")
	end := consume(t, b, answerless{db, noEvent})
	waitUntil(t, db, 1, noEvent)
	end()

	attributes := map[string]string{"id": "1", "source": "/s", "type": "T", "tenant": "a"}
	send(attributes, `"\u0000"`)
	send(attributes, "\x08\x00") // corrected
	defer consume(t, b, db.Pool)()
	waitUntil(t, db, 1, `payload @> '{"data": "CAA=", "metadata": {"data_base64": true, "cloudevent": {"tenant": "a"}}}'`)
	to := open(t, b.Address)
	relayed := &event.Event{PublicID: uuid.New(), AggregateType: "order", Type: "T", OccurredAt: time.Now(), Data: []byte(`"AP8="`)}
	relayed.Metadata = event.Metadata{Binary: true, Attributes: `{"datacontenttype": "image/png"}`}
	if err := to.Handle(t.Context(), relayed); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, db, 1, `payload @> '{"data": "AP8=", "metadata": {"cloudevent": {"datacontenttype": "image/png"}}}'`)
	deliver(t, db, to)
	for _, kept := range []string{noEvent, badEvent} {
		waitUntil(t, db, 1, kept+" AND next_retry_at = 'infinity' AND last_error LIKE 'the inbox has refused a message: _%'")
		var copies []string
		if err := db.Pool.QueryRow(t.Context(), "SELECT array_agg(payload::text) FROM events.outbox WHERE "+kept).Scan(&copies); err != nil || len(copies) != 1 {
			t.Errorf("kept %s, %v", copies, err)
		}
	}
}

func TestKafkaSourceReadsCommitted(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	b := startKafka(t)
	b.Allow(t, "order")
	client, err := kgo.NewClient(kgo.SeedBrokers(b.server), kgo.TransactionalID("test"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		r := &kgo.Record{Topic: "outbox.event.order", Key: []byte("key"), Value: fmt.Appendf(nil, `{"id": "%t", "source": "/s", "type": "%[1]t"}`, commit)}
		if err := errors.Join(client.BeginTransaction(), client.ProduceSync(t.Context(), r).FirstErr(), client.EndTransaction(t.Context(), commit)); err != nil {
			t.Fatal(err)
		}
	}
	defer consume(t, b, db.Pool)()
	waitUntil(t, db, 1, "event_type = 'true'")
	var n int
	if err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox").Scan(&n); err != nil || n != 1 {
		t.Errorf("%d events are stored, want 1: %v", n, err)
	}
}

func TestWrongSource(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"mqtt://user:secret@h":               "kafka://, kafkas://, nats://, tls://, amqp://, amqps://, redis://, rediss://",
		"kafka://user:secret@h/{tenant}":     "a field that does not exist",
		"nats://user:secret@h/a?create=what": `"what" is not true or false`,
	} {
		if _, err := openSource(address, zerolog.Nop()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

// The error names the group under which earlier releases have kept the service's position.
func TestSourceNeedsAGroup(t *testing.T) {
	t.Parallel()
	nobody := fmt.Sprint("://127.0.0.1:", freePort(t))
	for _, scheme := range schemes {
		for _, name := range scheme.Names {
			for _, options := range []string{"", "?group", "?group=", "?format=structured"} {
				for database, former := range map[string]string{"neondb": "outbox-neondb", "R&D 1": "outbox-R%26D+1", "": "outbox-DATABASE"} {
					_, err := sink.ParseSource(name+nobody+options, sink.SourceOptions{Database: database, Schemes: schemes})
					wantError(t, err, "keep its position with ?group="+former)
				}
			}
		}
	}
}

// BenchmarkSources measures how many events a source reads per second, across 1,000 aggregates,
// with a no-op store. Timing starts at the first events, to exclude connection setup.
func BenchmarkSources(b *testing.B) {
	for name, start := range Brokers {
		b.Run(name, func(b *testing.B) {
			const batch = 1000
			total := 100_000
			if name == "rabbitmq" {
				total = 30_000 // it takes long to send them
			}
			broker := start(b)
			to, err := sink.Parse(broker.Address, sink.Options{Source: "/outbox/test", Schemes: schemes})
			if err == nil {
				err = to.(sink.Checker).Check(b.Context())
			}
			if err != nil {
				b.Fatal(err)
			}
			defer to.(sink.Closer).Close()
			run := func(want int) (took time.Duration) {
				source, err := openSource(broker.Address, zerolog.Nop())
				if err != nil {
					b.Fatal(err)
				}
				ctx, stop := context.WithCancel(b.Context())
				defer stop()
				n := 0
				began := time.Time{}
				if err := source.Run(ctx, func(_ context.Context, events []*cloudevent.Event) error {
					if n == 0 {
						began = time.Now()
					}
					n += len(events)
					if n >= want {
						took = time.Since(began)
						stop()
					}
					return nil
				}); err != nil {
					b.Error(err)
				}
				return took
			}
			send := func(n int) {
				for from := 0; from < n; from += batch {
					events := make([]*event.Event, min(batch, n-from))
					for i := range events {
						events[i] = &event.Event{
							ID: int64(from + i + 1), PublicID: uuid.New(), AggregateType: "order", AggregateID: uuid.NewSHA1(uuid.Nil, []byte{byte(i), byte(i >> 8)}),
							Type: "OrderPaid", OccurredAt: time.Now(), Version: 1, Data: []byte(`{"amount": 4200, "currency": "EUR"}`),
						}
					}
					if err := to.(dispatch.BatchHandler).HandleBatch(b.Context(), events); err != nil {
						b.Fatal(err)
					}
				}
			}
			done := make(chan struct{})
			// Start the source first, because RabbitMQ keeps events only for existing queues.
			go func() { run(1); close(done) }()
			for waiting := true; waiting; {
				send(1)
				select {
				case <-done:
					waiting = false
				case <-time.After(100 * time.Millisecond):
				}
			}
			send(total)
			b.ReportMetric(float64(total)/run(total).Seconds(), "events/s")
		})
	}
}
