package brokertest

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

func TestMain(m *testing.M) {
	flag.Parse()
	redis.Quiet() // go-redis would log every failed dial to stderr
	if address := os.Getenv(receiveFrom); address != "" {
		receiveUntilKilled(address)
	}
	if file := os.Getenv(natsNode); file != "" {
		serveNATSUntilKilled(file)
	}
	pgtest.Main(m)
}

var schemes = []sink.Scheme{kafka.Scheme, nats.Scheme, rabbitmq.Scheme, redis.Scheme}

// open returns the sink for address, after checking it.
func open(t *testing.T, address string) sink.Sink {
	t.Helper()
	s, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.(sink.Closer).Close)
	if err := s.(sink.Checker).Check(t.Context()); err != nil {
		t.Fatalf("Check: %v, want a sink that is ready", err)
	}
	return s
}

// deliver runs a worker with the sink until the test ends.
func deliver(t *testing.T, db *pgtest.DB, s sink.Sink) {
	t.Helper()
	deliverAndLog(t, db, s, zerolog.New(zerolog.NewTestWriter(t)).Level(zerolog.ErrorLevel))
}

func deliverAndLog(t *testing.T, db *pgtest.DB, s sink.Sink, log zerolog.Logger) {
	t.Helper()
	w, err := outbox.NewWorker(outbox.Config{Pool: db.Pool, ListenURL: db.URL, Retry: outbox.Ladder(100 * time.Millisecond), Log: log})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Subscribe(outbox.AnyType, s.Subscriber(), s); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	ctx, stop := contextOf(t)
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v, want a clean shutdown", err)
		}
	})
}

const publish = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'order', md5((i % $3)::text)::uuid, 'OrderPaid', jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i))
	FROM generate_series($1::int, $2::int) i`

func waitUntil(t *testing.T, db *pgtest.DB, want int, condition string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		var n int
		err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox WHERE "+condition).Scan(&n)
		if err == nil && n < want {
			var others string
			_ = db.Pool.QueryRow(t.Context(), "SELECT concat_ws(', ', count(*), min(next_retry_at - now()), min(last_error)) FROM events.outbox WHERE published_at IS NULL").Scan(&others)
			err = fmt.Errorf("got %d events with %s, want at least %d; the unpublished ones (count, next retry, error): %s",
				n, condition, want, others)
		}
		return err
	})
}

// checkArrived checks that all events arrived, in order within each aggregate. It recognises
// duplicates by their id.
func checkArrived(t *testing.T, messages []Message, want int) {
	t.Helper()
	last := map[string]int{}
	seen := map[string]bool{}
	repeats := 0
	for _, m := range messages {
		if id := m.Attribute("id"); seen[id] {
			repeats++
			continue
		} else {
			seen[id] = true
		}
		n, err := strconv.Atoi(m.Attribute("outboxid"))
		if err != nil {
			t.Fatalf("outboxid = %q, want the event's id", m.Attribute("outboxid"))
		}
		if key := m.Attribute("subject"); n <= last[key] {
			t.Fatalf("event %d of %s came after %d, want each aggregate in id order", n, key, last[key])
		} else {
			last[key] = n
		}
		if want := fmt.Sprintf(`{"n": %d}`, n); m.Body != want {
			t.Fatalf("event %d has the body %s, want %s as published", n, m.Body, want)
		}
	}
	if len(seen) != want {
		t.Errorf("%d distinct events arrived, want the %d that were published", len(seen), want)
	}
	t.Logf("%d repeats", repeats)
}

// TestContract restarts the broker during delivery. Every event must arrive, in order within its
// aggregate, and duplicates must be recognisable by their id.
func TestContract(t *testing.T) {
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			if server := os.Getenv("OUTBOX_TEST_KAFKA"); name == "kafka" && server != "" {
				b = kafkaAt(t, server)
			}
			deliver(t, db, open(t, b.Address))
			const (
				events     = 6000
				aggregates = 100
			)
			if _, err := db.Pool.Exec(t.Context(), publish, 1, events/2, aggregates); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, db, events/10, "published_at IS NOT NULL")
			b.Stop()
			if _, err := db.Pool.Exec(t.Context(), publish, events/2+1, events, aggregates); err != nil {
				t.Fatal(err)
			}
			b.Start()
			waitUntil(t, db, events, "published_at IS NOT NULL")
			checkArrived(t, b.Read(t), events)
		})
	}
}

// TestTooLarge sends an oversized message between other events of its aggregate.
func TestTooLarge(t *testing.T) {
	t.Parallel()
	for name, start := range Brokers {
		if name == "redis" || name == "rabbitmq" { // Their size limits are much higher.
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				SELECT 'order', md5((i % 3)::text)::uuid, 'OrderPaid', jsonb_build_object('version', 1, 'data', repeat('x', CASE WHEN i = 5 THEN 2000000 ELSE 10 END))
				FROM generate_series(1, 30) i`); err != nil {
				t.Fatal(err)
			}
			deliver(t, db, open(t, b.Address))
			waitUntil(t, db, 29, "published_at IS NOT NULL")
			waitUntil(t, db, 1, "id = 5 AND next_retry_at = 'infinity' AND last_error LIKE '%the message has 2000%'")
			if n := len(b.Read(t)); n != 29 {
				t.Errorf("%d messages arrived", n)
			}
		})
	}
}

func TestMissingTopicNamesTheCommand(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"kafka": "kafka-topics.sh --create --topic outbox.event.order", "nats": "nats stream add OUTBOX"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := Brokers[name](t)
			s, err := sink.Parse(strings.ReplaceAll(b.Address, "create=true", "create=false"), sink.Options{Source: "/outbox/test", Schemes: schemes})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(s.(sink.Closer).Close)
			deliver(t, db, s)
			if _, err := db.Pool.Exec(t.Context(), publish, 1, 1, 1); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, db, 1, "last_error LIKE '%"+want+"%'")
		})
	}
}

func TestWrongOptions(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"kafka://":                               "has no host",
		"kafka://h/a?linger=1":                   `no option "linger"`,
		"kafka://h/{tenant}":                     "a field that does not exist",
		"kafka://h/a?max-bytes=many":             `"many" is not a whole number`,
		"nats://user:secret@h/a?create=perhaps":  `"perhaps" is not true or false`,
		"redis://h/zero":                         "the number of the database",
		"rediss://h/0?ca-file=/none":             "ca-file: open /none",
		"redis://h?sentinel-password-file=/none": "needs the option primary",
		"redis://h?primary=a&replicas=":          `"" is not a whole number`,
		"kafka://h?sasl=oauthbearer":             "is not one of plain",
		"amqps://h?sasl=external":                "needs the options cert-file",
		"amqp://h?exchange=&create=true":         "takes no bindings",
		"mqtt://h":                               "kafka://, kafkas://, nats://, tls://, amqp://, amqps://, redis://, rediss://",
	} {
		_, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

// Each broker refuses these addresses before it connects, both to send and to receive.
func TestAmbiguousAddresses(t *testing.T) {
	t.Parallel()
	nobody := fmt.Sprint("://ann@127.0.0.1:", freePort(t), "?group=billing&")
	for _, scheme := range schemes {
		for options, want := range map[string]string{
			"password-file=" + os.DevNull:     "password-file: the file is empty",
			"format=binary&format=structured": "the option format more than once",
		} {
			address := scheme.Names[0] + nobody + options
			_, err := sink.Parse(address, sink.Options{Schemes: schemes})
			wantError(t, err, want)
			_, err = openSource(address, zerolog.Nop())
			wantError(t, err, want)
		}
	}
}

// A sink that can lose the order of events must declare that. A source has no say in it.
func TestRiskyAddresses(t *testing.T) {
	t.Parallel()
	nobody := fmt.Sprint("127.0.0.1:", freePort(t))
	for address, declaration := range map[string]string{
		"kafka://%s/ev.{type}":                  "ordered=false",
		"kafka://%s/{aggregate_type}-%%7Btype}": "ordered=false",
		"redis://%s?stream=ev.{type}":           "ordered=false",
		"amqp://%s?exchange=&key=ev.{type}":     "ordered=false",
		"amqp://%s?exchange=":                   "ordered=false",
	} {
		address = fmt.Sprintf(address, nobody)
		_, err := sink.Parse(address, sink.Options{Schemes: schemes})
		wantError(t, err, "?"+declaration)
		openUnchecked(t, withOption(address, declaration))
		receive(t, address).end()
	}
	// One queue or stream can hold all the types.
	openUnchecked(t, "amqp://"+nobody+"?key={type}")
	openUnchecked(t, "nats://"+nobody+"/ev.{type}")
}
