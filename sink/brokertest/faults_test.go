package brokertest

import (
	"encoding/json"
	"flag"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/netcut"
	"github.com/outbox/outbox/internal/pgtest"
	"github.com/outbox/outbox/sink"
)

var faultsFor = flag.Duration("faults", 0, "how long each fault of TestOutages lasts; 0 skips the test")

// publishEvents publishes events of a type of aggregate, each of another aggregate. They have
// waited for an hour, as after an outage.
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

// logBook keeps a worker's log.
type logBook struct {
	mu    sync.Mutex
	lines []logLine
}

type logLine struct {
	At                    time.Time
	Level, Message, Error string
}

func (b *logBook) Write(line []byte) (int, error) {
	l := logLine{At: time.Now()}
	err := json.Unmarshal(line, &l)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, l)
	return len(line), err
}

// warnings returns the warnings and errors since a time.
func (b *logBook) warnings(since time.Time) (list []logLine) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lines {
		if l.At.After(since) && (l.Level == "warn" || l.Level == "error") {
			list = append(list, l)
		}
	}
	return list
}

// TestFaults tries the faults that need no patience.
func TestFaults(t *testing.T) {
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := start(t)
			t.Run("a wrong password", func(t *testing.T) { wrongPassword(t, name, b) })
			t.Run("no place for one type", func(t *testing.T) { missingForOneType(t, name, b) })
			t.Run("a cut network", func(t *testing.T) { cutNetwork(t, b) })
			switch name {
			case "rabbitmq":
				t.Run("a message above max-bytes", func(t *testing.T) { aboveMaxBytes(t, b) })
				t.Run("a lost binding", func(t *testing.T) { lostBinding(t, b) })
			case "kafka":
				t.Run("a message above the topic's limit", func(t *testing.T) { aboveTopicsLimit(t, b) })
			}
		})
	}
}

// wrongPassword starts a worker with a wrong password. The error says so without showing it, and
// events wait.
func wrongPassword(t *testing.T, name string, b *Broker) {
	want := map[string]string{"kafka": "refuses the login", "nats": "refuses the login", "rabbitmq": "at the login", "redis": "WRONGPASS"}[name]
	const password = "tellnobody"
	b.Allow(t, "customer")
	ask := func(password string) {
		if name != "rabbitmq" { // it always wants one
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
	if err := s.(sink.Checker).Check(t.Context()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), password) || strings.Contains(err.Error(), "\n") {
		t.Errorf("check: %v", err)
	}
	db := pgtest.Database(t)
	publishEvents(t, db, "customer", 20)
	deliver(t, db, s)
	if name != "kafka" { // its client tries for 20 s
		waitUntil(t, db, 1, "retry_count = 0 AND last_error LIKE '%"+want+"%' AND last_error NOT LIKE '%"+password+"%'")
	}
	if name != "rabbitmq" {
		ask(password)
		waitUntil(t, db, 20, "retry_count = 0 AND published_at IS NOT NULL")
	}
}

// missingForOneType publishes events for which the broker has no topic, stream or queue. Others
// pass them, and they cost no attempt.
func missingForOneType(t *testing.T, name string, b *Broker) {
	lastError := map[string]string{
		"kafka":    "topic outbox.event.order does not exist: create it",
		"nats":     "no stream takes the subject outbox.event.order.*: create one",
		"rabbitmq": "no queue gets messages with the key order.Changed",
		"redis":    "the key outbox.event.order is no stream",
	}[name]
	db := pgtest.Database(t)
	b.Allow(t, "customer")
	const refused, others = 300, 300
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
		_, err = admin.Retry(t.Context(), db.Pool, waiting, admin.Order{}) // else it takes 5 s
	}
	if err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	waitUntil(t, db, refused+2*others, "retry_count = 0 AND published_at IS NOT NULL")
	t.Logf("everything had arrived after %s", time.Since(began))
}

// cutNetwork cuts the connection while events flow.
func cutNetwork(t *testing.T, b *Broker) {
	db := pgtest.Database(t)
	behind := *b
	proxy := behind.Behind(t)
	deliver(t, db, open(t, behind.Address))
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

// aboveTopicsLimit publishes an event that Kafka refuses together with its neighbours, since the
// option max-bytes is too high. They do not pay for it.
func aboveTopicsLimit(t *testing.T, b *Broker) {
	db := pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'customer', gen_random_uuid(), 'Changed', jsonb_build_object('version', 1, 'data', repeat('x', CASE WHEN i = 5 THEN 2000000 ELSE 10 END))
		FROM generate_series(1, 100) i`); err != nil {
		t.Fatal(err)
	}
	deliver(t, db, open(t, b.Address+"&max-bytes=3000000"))
	waitUntil(t, db, 99, "published_at IS NOT NULL AND retry_count = 0")
	waitUntil(t, db, 1, "id = 5 AND retry_count = 0 AND last_error LIKE '%set max-bytes in the address to its max.message.bytes%'")
}

// outage is a fault that hits every event, and its end.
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

// TestOutages lets each broker fail for a minute: `make test/faults`. One worker has many events
// then, and another a single one. No attempt is used up, nothing is lost, and soon after the end
// everything has arrived in order. The log tells how long that took, and what the worker said.
func TestOutages(t *testing.T) {
	if *faultsFor == 0 {
		t.Skip("it takes minutes: make test/faults")
	}
	for fault, o := range outages {
		for name, start := range Brokers {
			t.Run(fault+"/"+name, func(t *testing.T) {
				t.Parallel()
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
	var logs [2]logBook
	many, single := pgtest.Database(t), pgtest.Database(t)
	for i, db := range []*pgtest.DB{many, single} {
		deliverAndLog(t, db, open(t, b.Address), zerolog.New(&logs[i]))
	}
	const before, during, aggregates = 1000, 2000, 100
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
	time.Sleep(*faultsFor) // this is the fault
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
		if took[i] > 20*time.Second {
			t.Errorf("%s: that is long", kind)
		}
		var attempts int
		if err := db.Pool.QueryRow(t.Context(), "SELECT max(retry_count) FROM events.outbox").Scan(&attempts); err != nil || attempts > 0 {
			t.Errorf("%s: %d attempts were used up, %v", kind, attempts, err)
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
		t.Error("the single event is lost")
	}
	checkArrived(t, messages, before+during+1)
}
