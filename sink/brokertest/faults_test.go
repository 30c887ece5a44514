package brokertest

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

var faultsFor = flag.Duration("faults", 2*time.Second, "how long each outage lasts")

// publishEvents publishes n events of aggregateType, each in a different aggregate. They are
// backdated by an hour, as after an outage.
func publishEvents(t *testing.T, db *pgtest.DB, aggregateType string, n int) {
	t.Helper()
	if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, occurred_at, payload)
		SELECT $1, gen_random_uuid(), 'Changed', now() - interval '1 hour', jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i)) FROM generate_series(1, $2::int) i`, aggregateType, n); err != nil {
		t.Fatal(err)
	}
}

// openUnchecked returns the sink of an address that may not work.
func openUnchecked(t *testing.T, address string) sink.Sink {
	t.Helper()
	s, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.(sink.Closer).Close)
	return s
}

// recordedLog keeps a worker's log.
type recordedLog struct {
	mu    sync.Mutex
	lines []logLine
}

type logLine struct {
	At                    time.Time
	Level, Message, Error string
}

func (r *recordedLog) Write(line []byte) (int, error) {
	l := logLine{At: time.Now()}
	err := json.Unmarshal(line, &l)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, l)
	return len(line), err
}

// warnings returns the warnings and errors since a time.
func (r *recordedLog) warnings(since time.Time) (list []logLine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.lines {
		if l.At.After(since) && (l.Level == "warn" || l.Level == "error") {
			list = append(list, l)
		}
	}
	return list
}

// count returns the number of warnings whose message starts with name.
func (r *recordedLog) count(name string) int {
	return len(slices.DeleteFunc(r.warnings(time.Time{}), func(l logLine) bool { return !strings.HasPrefix(l.Message, name) }))
}

func (r *recordedLog) await(t *testing.T, name string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if r.count(name) == 0 {
			return fmt.Errorf("the log lacks %s: %v", name, r.warnings(time.Time{}))
		}
		return nil
	})
}

// TestFaults covers the faults that need no long wait. TestOutages covers the others.
func TestFaults(t *testing.T) {
	tier.In(t, tier.Default, tier.Race, tier.Brokers, tier.Kafka)
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "rabbitmq" {
				start = func(testing.TB) *Broker { return startRabbitMQWithUsers(t) }
			}
			b := start(t)
			t.Run("a wrong password", func(t *testing.T) { wrongPassword(t, name, b) })
			t.Run("no place for one type", func(t *testing.T) { missingForOneType(t, name, b) })
			t.Run("strange names", func(t *testing.T) { strangeNames(t, name, b) })
			// RabbitMQ is slow to start, so these subtests share one server.
			if name == "rabbitmq" {
				t.Run("a message above max-bytes", func(t *testing.T) { aboveMaxBytes(t, b) })
				t.Run("a lost binding", func(t *testing.T) { lostBinding(t, b) })
				t.Run("an operator's exchange", func(t *testing.T) { operatorsExchange(t, b) })
				t.Run("a full queue", func(t *testing.T) { fullQueue(t, b) })
				t.Run("the catch-all queue", func(t *testing.T) { catchAllQueue(t, b) })
				t.Run("keys and prefixes", func(t *testing.T) { keysAndPrefixes(t, b) })
				t.Run("least privileges", func(t *testing.T) { rabbitMQPrivileges(t, b) })
				t.Run("an invalid message", func(t *testing.T) { invalidMessage(t, b) })
				t.Run("forbidden lookups", func(t *testing.T) { forbiddenLookups(t, b) })
				t.Run("quorum queues by default", func(t *testing.T) { quorumByDefault(t, b) })
				t.Run("a shared queue", func(t *testing.T) { sharedQueue(t, b) })
				t.Run("another consumer", func(t *testing.T) { otherConsumer(t, b) })
				t.Run("a dry run", func(t *testing.T) { rabbitMQDryRun(t, b) })
			}
			t.Run("renewed files", func(t *testing.T) { renewedFiles(t, name, b) })
			proxy := b.Behind(t)
			t.Run("a cut network", func(t *testing.T) { cutNetwork(t, b, proxy) })
			t.Run("a close during silence", func(t *testing.T) { closeDuringSilence(t, b, proxy) })
			t.Run("a source stops during silence", func(t *testing.T) { stopSourceDuringSilence(t, b, proxy) })
			t.Run("a stop during silence", func(t *testing.T) { stopDuringSilence(t, b, proxy) })
		})
	}
}

// wrongPassword starts a worker with a wrong password. The error must name the cause without
// revealing the password, and the events must stay pending.
func wrongPassword(t *testing.T, name string, b *Broker) {
	want := map[string]string{"kafka": "refuses the login", "nats": "refuses the login", "rabbitmq": "at the login", "redis": "WRONGPASS"}[name]
	const password = "tellnobody"
	b.Allow(t, "customer")
	ask := func(password string) {
		if name != "rabbitmq" { // RabbitMQ always requires a password.
			b.Stop()
			b.Password = password
			b.Start()
		}
	}
	ask("another")
	defer ask("")
	_, rest, _ := strings.Cut(b.Address, "127.0.0.1")
	scheme, _, _ := strings.Cut(b.Address, "://")
	s := openUnchecked(t, scheme+"://outbox:"+password+"@127.0.0.1"+rest)
	err := s.(sink.Checker).Check(t.Context())
	wantError(t, err, want)
	if err != nil && strings.Contains(err.Error(), password) {
		t.Errorf("Check returned %q, want an error without the password: it is logged", err)
	}
	db := pgtest.Database(t)
	publishEvents(t, db, "customer", 20)
	deliver(t, db, s)
	waitUntil(t, db, 1, "retry_count = 0 AND last_error LIKE '%"+want+"%' AND last_error NOT LIKE '%"+password+"%'")
	if name != "rabbitmq" {
		ask(password)
		waitUntil(t, db, 20, "retry_count = 0 AND published_at IS NOT NULL")
	}
}

// missingForOneType publishes events for which the broker has no topic, stream or queue. They must
// not block other events or use up attempts.
func missingForOneType(t *testing.T, name string, b *Broker) {
	lastError := map[string]string{
		"kafka":    "topic outbox.event.order does not exist: create it",
		"nats":     "no stream takes the subject outbox.event.order.*: create one",
		"rabbitmq": "no queue gets messages with the key order.Changed",
		"redis":    "the key outbox.event.order is not a stream",
	}[name]
	db := pgtest.Database(t)
	b.Allow(t, "customer")
	const (
		refused = 300
		others  = 300
	)
	publishEvents(t, db, "order", refused)
	publishEvents(t, db, "customer", others)
	began := time.Now()
	deliver(t, db, open(t, strings.TrimSuffix(b.Address, "?create=true")))
	waitUntil(t, db, others, "aggregate_type = 'customer' AND published_at IS NOT NULL")
	t.Logf("the others had arrived after %s", time.Since(began))
	waitUntil(t, db, 1, "last_error LIKE '%"+lastError+"%'")
	began = time.Now()
	publishEvents(t, db, "customer", others)
	waitUntil(t, db, 2*others, "aggregate_type = 'customer' AND published_at IS NOT NULL")
	t.Logf("others that came later had arrived after %s", time.Since(began))
	b.Allow(t, "customer", "order")
	waiting, err := admin.Find(t.Context(), db.Pool, admin.Filter{State: admin.Retrying})
	if err == nil {
		// Retry now instead of waiting 5 s.
		_, err = admin.Retry(t.Context(), db.Pool, waiting, admin.Order{})
	}
	if err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	waitUntil(t, db, refused+2*others, "retry_count = 0 AND published_at IS NOT NULL")
	t.Logf("everything had arrived after %s", time.Since(began))
}

// strangeNames publishes events whose names no broker accepts. Other events must not fail with
// them.
func strangeNames(t *testing.T, name string, b *Broker) {
	db := pgtest.Database(t)
	if name == "nats" {
		b.Allow(t, "*") // the stream is there already
	}
	deliver(t, db, open(t, b.Address))
	for range 3 {
		if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT CASE i WHEN 0 THEN repeat('ä', 700) WHEN 1 THEN '' ELSE 'order' END, md5(i::text)::uuid, CASE i WHEN 2 THEN repeat('ф', 40) ELSE 'OrderPaid' END,
				jsonb_build_object('version', 1, 'data', i, 'metadata', jsonb_build_object('correlation_id', repeat('c', 300)))
			FROM generate_series(0, 9) i`); err != nil {
			t.Fatal(err)
		}
	}
	strange := 3
	if name == "redis" {
		strange = 0
	}
	waitUntil(t, db, 30-strange, "published_at IS NOT NULL")
	waitUntil(t, db, strange, "aggregate_type LIKE 'ää%' AND next_retry_at = 'infinity' AND retry_count = 10")
}

// cutNetwork cuts the connection while events flow.
func cutNetwork(t *testing.T, b *Broker, proxy *netcut.Proxy) {
	db := pgtest.Database(t)
	deliver(t, db, open(t, b.Address))
	publishEvents(t, db, "customer", 100)
	waitUntil(t, db, 100, "published_at IS NOT NULL")
	proxy.Cut()
	publishEvents(t, db, "customer", 100)
	proxy.Heal()
	waitUntil(t, db, 200, "retry_count = 0 AND published_at IS NOT NULL")
}

// aboveMaxBytes publishes an event that is too large among others of its aggregate.
func aboveMaxBytes(t *testing.T, b *Broker) {
	db := pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'customer', md5((i % 3)::text)::uuid, 'Changed', jsonb_build_object('version', 1, 'data', repeat('x', CASE WHEN i = 5 THEN 2000 ELSE 10 END))
		FROM generate_series(1, 30) i`); err != nil {
		t.Fatal(err)
	}
	deliver(t, db, open(t, b.Address+"&max-bytes=1000"))
	waitUntil(t, db, 29, "published_at IS NOT NULL")
	waitUntil(t, db, 1, "id = 5 AND next_retry_at = 'infinity' AND last_error LIKE '%the message has 2002 bytes, and the option max-bytes allows 1000%'")
}

// stopDuringSilence stops a worker while it waits for the broker's response. The delivery must end
// because of the stop, not because of a timeout.
func stopDuringSilence(t *testing.T, b *Broker, proxy *netcut.Proxy) {
	db := pgtest.Database(t)
	s := open(t, b.Address)
	must(t, s.Handle(t.Context(), newEvent("customer")))
	publishEvents(t, db, "customer", 1)
	w, err := outbox.NewWorker(outbox.Config{Pool: db.Pool, ListenURL: db.URL})
	must(t, err)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var answer error
	must(t, w.Subscribe(outbox.AnyType, "events", dispatch.HandlerFunc(func(ctx context.Context, e *event.Event) error {
		proxy.Blackhole()
		stop()
		answer = s.Handle(ctx, e)
		return answer
	})))
	must(t, w.Run(ctx))
	proxy.Cut()
	wantError(t, answer, "the worker has stopped")
	waitUntil(t, db, 1, "published_at IS NULL AND retry_count = 0")
}

// outage starts and ends a fault that affects every event.
type outage struct {
	begin, end func(t testing.TB, b *Broker, p *netcut.Proxy)
}

var outages = map[string]outage{
	"away": {
		func(_ testing.TB, b *Broker, _ *netcut.Proxy) { b.Stop() },
		func(_ testing.TB, b *Broker, _ *netcut.Proxy) { b.Start() },
	},
	"silent network": {
		func(_ testing.TB, _ *Broker, p *netcut.Proxy) { p.Blackhole() },
		func(_ testing.TB, _ *Broker, p *netcut.Proxy) { p.Heal() },
	},
	"frozen": {
		func(_ testing.TB, b *Broker, _ *netcut.Proxy) { b.Freeze() },
		func(_ testing.TB, b *Broker, _ *netcut.Proxy) { b.Thaw() },
	},
	"full": {
		func(t testing.TB, b *Broker, _ *netcut.Proxy) { b.Fill(t) },
		func(t testing.TB, b *Broker, _ *netcut.Proxy) { b.Drain(t) },
	},
}

// TestOutages makes each broker fail for the time of -faults. During the outage, one worker has
// many pending events and another has a single one. No attempt may be used up, and all events must
// arrive in order soon after recovery. The test logs the recovery time and the workers' warnings.
func TestOutages(t *testing.T) {
	tier.In(t, tier.Outages, tier.Kafka)
	for fault, o := range outages {
		for name, start := range Brokers {
			t.Run(fault+"/"+name, func(t *testing.T) {
				t.Parallel()
				start := start
				if fault == "full" && name == "kafka" {
					start = startFakeKafka // Apache Kafka exits when its disk is full, as in "away"
				}
				b := start(t)
				if fault == "frozen" && b.Freeze == nil {
					t.Skip("it runs in this process")
				}
				endure(t, b, o)
			})
		}
	}
}

func endure(t *testing.T, b *Broker, o outage) {
	proxy := b.Behind(t)
	var logs [2]recordedLog
	many := pgtest.Database(t)
	single := pgtest.Database(t)
	for i, db := range []*pgtest.DB{many, single} {
		deliverAndLog(t, db, open(t, b.Address), zerolog.New(&logs[i]))
	}
	const (
		before     = 1000
		during     = 2000
		aggregates = 100
	)
	publishSome := func(from, to int) {
		if _, err := many.Pool.Exec(t.Context(), publish, from, to, aggregates); err != nil {
			t.Fatal(err)
		}
	}
	publishSome(1, before)
	waitUntil(t, many, before, "published_at IS NOT NULL")

	o.begin(t, b, proxy)
	began := time.Now()
	publishSome(before+1, before+during)
	publishEvents(t, single, "single", 1)
	time.Sleep(*faultsFor) // the duration of the outage
	o.end(t, b, proxy)
	ended := time.Now()

	var took [2]time.Duration
	waitUntil(t, single, 1, "published_at IS NOT NULL")
	took[1] = time.Since(ended)
	waitUntil(t, many, before+during, "published_at IS NOT NULL")
	took[0] = time.Since(ended)
	for i, db := range []*pgtest.DB{many, single} {
		kind := []string{"many events", "a single event"}[i]
		for _, l := range logs[i].warnings(began)[:min(3, len(logs[i].warnings(began)))] {
			t.Logf("%s: after %.1f s: %s %s", kind, l.At.Sub(began).Seconds(), l.Message, l.Error)
		}
		t.Logf("%s: %d warnings; everything had arrived %.1f s after the end", kind, len(logs[i].warnings(began)), took[i].Seconds())
		// After a minute, the backoff has had time to grow.
		if *faultsFor >= time.Minute && took[i] > 20*time.Second {
			t.Errorf("%s: the recovery took %s, want at most 20 s: the backoff must be bounded", kind, took[i])
		}
		var attempts int
		err := db.Pool.QueryRow(t.Context(), "SELECT max(retry_count) FROM events.outbox").Scan(&attempts)
		if err != nil {
			t.Errorf("%s: read the attempts: %v", kind, err)
		}
		if attempts > 0 {
			t.Errorf("%s: an event used %d attempts, want 0: an outage is not its fault", kind, attempts)
		}
	}
	messages := b.Read(t)
	singles := 0
	for _, m := range messages {
		if m.Attribute("aggregatetype") == "single" {
			singles++
		}
	}
	if singles == 0 {
		t.Error("the broker lacks the single event, want it there: it is marked as published")
	}
	checkArrived(t, messages, before+during+1)
}
