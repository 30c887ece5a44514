package poller

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/gate"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// stressFor replaces TestGateStress's fixed number of rounds with a duration. `make stress` sets
// it.
var stressFor = flag.Duration("stress", 0, "run the stress test of the gate for so long")

// TestGateStress searches for lost wake-ups while the worker switches between notifications and
// polling; see [gate.Gate].
//
// Each round runs random transactions on several sessions, and then waits until their events are
// handled. Nothing can hide a lost wake-up: no further event is published, the fallback poll is
// disabled, and active polling backs off almost without limit. Low thresholds make the gate open
// and close constantly, and the worker's sessions are terminated at random.
func TestGateStress(t *testing.T) {
	tier.In(t, tier.Default, tier.Stress)
	t.Parallel()
	t.Run("one group", func(t *testing.T) { stressGate(t, testGroup) })
	t.Run("three groups", func(t *testing.T) { stressGate(t, "", "billing", "relay") })
}

func stressGate(t *testing.T, groups ...string) {
	t.Parallel()
	db := pgtest.Database(t)
	var workers []*bundle
	for _, group := range groups {
		b := prepare(t, db, nil, func(c *Config) { c.Group = group })
		b.paceLimits = readplan.PaceLimits{
			OpenAt:      3,
			OpenWithin:  20 * time.Millisecond,
			KeepAt:      3,
			KeepWithin:  3 * time.Millisecond,
			MinInterval: time.Millisecond,
			MaxInterval: never,
		}
		b.run()
		b.listen(db)
		workers = append(workers, b)
	}
	b := workers[0]
	createDeferredTrigger(t, db)

	const publishers = 16
	sessions := make([]*stressPublisher, publishers)
	for i := range sessions {
		sessions[i] = &stressPublisher{conn: db.Connect(t), random: rand.New(rand.NewPCG(uint64(i), 3))}
	}
	stop := b.watchGate()
	random := rand.New(rand.NewPCG(1, 3))
	rounds := 0
	published := 0
	for began := time.Now(); ; rounds++ {
		timeUp := *stressFor > 0 && time.Since(began) > *stressFor
		roundsDone := *stressFor == 0 && rounds == 200/len(groups)
		if timeUp || roundsDone || (testing.Short() && rounds == 60) {
			break
		}
		var group sync.WaitGroup
		var committed atomic.Int64
		for _, i := range random.Perm(publishers)[:1+random.IntN(publishers)] {
			group.Go(func() {
				n, err := sessions[i].publish(1 + sessions[i].random.IntN(4))
				if err != nil {
					t.Errorf("publish: %v, want success in every state of the gate", err)
				}
				committed.Add(int64(n))
			})
		}
		// Terminate sessions only while publishers are running. A reconnect causes a fetch, which
		// would hide a lost wake-up if it came later.
		if random.IntN(4) == 0 {
			time.Sleep(time.Duration(random.IntN(5000)) * time.Microsecond)
			b.exec(`SELECT pg_terminate_backend(pid) FROM (SELECT pid FROM pg_stat_activity
				WHERE datname = current_database() AND application_name = $1 ORDER BY random() LIMIT 1) one`,
				pgnames.Application+[]string{"gate", "gate", "listener", "owner"}[random.IntN(4)])
		}
		group.Wait()
		if t.Failed() {
			break
		}
		published += int(committed.Load())
		for _, w := range workers {
			w.waitPublished(published)
		}
	}
	seen := stop()
	for _, w := range workers {
		if n := w.Stats().Rescues; n != 0 {
			t.Errorf("the sweep rescued %d events, want 0: a fetch must find each event", n)
		}
	}
	for _, s := range []gate.State{gate.Lost, gate.Open, gate.Closing, gate.Closed} {
		if seen[s] == 0 && len(groups) == 1 {
			t.Errorf("the gate was never in state %d (seen: %v), want every state: the test proves little otherwise", s, seen)
		}
	}
	t.Logf("%d rounds, %d events, %d calls; states seen %v", rounds, published, len(b.seen()), seen)
}

// waitPublished blocks until n events have been handled, each once or more.
func (b *bundle) waitPublished(n int) {
	b.t.Helper()
	b.wait("the round's events", func() bool { return b.distinct() >= n })
}

// distinct returns the number of different events that have been handled.
func (b *bundle) distinct() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.known == nil {
		b.known = map[int64]struct{}{}
	}
	for _, c := range b.calls[b.counted:] {
		b.known[c.id] = struct{}{}
	}
	b.counted = len(b.calls)
	return len(b.known)
}

// createDeferredTrigger creates the table orders, whose trigger publishes events at commit time.
func createDeferredTrigger(t *testing.T, db *pgtest.DB) {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), `
		CREATE TABLE orders (id BIGSERIAL);
		CREATE FUNCTION order_event() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ('order', gen_random_uuid(), 'Happened', '{"version": 1, "data": {}}');
			RETURN NULL;
		END $$;
		CREATE CONSTRAINT TRIGGER order_event AFTER INSERT ON orders DEFERRABLE INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION order_event()`)
	if err != nil {
		t.Fatal(err)
	}
}

// watchGate samples the gate's state until stop is called. stop returns the count for each state.
func (b *bundle) watchGate() (stop func() map[gate.State]int) {
	done := make(chan struct{})
	ended := make(chan struct{})
	seen := map[gate.State]int{}
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			case <-time.After(500 * time.Microsecond):
			}
			seen[b.gateState()]++
		}
	}()
	return func() map[gate.State]int {
		close(done)
		<-ended
		return seen
	}
}

// stressPublisher runs random transactions on one connection.
type stressPublisher struct {
	conn   *pgx.Conn
	random *rand.Rand
}

// errRolledBack makes pgx roll back a transaction or a savepoint on purpose.
var errRolledBack = errors.New("rolled back")

// publish runs the given number of transactions, and returns how many events they committed.
func (p *stressPublisher) publish(transactions int) (events int, err error) {
	for range transactions {
		if p.random.IntN(3) == 0 {
			time.Sleep(time.Duration(p.random.IntN(3000)) * time.Microsecond)
		}
		n := 0
		options := pgx.TxOptions{}
		if p.random.IntN(4) == 0 {
			options.IsoLevel = pgx.Serializable
		}
		err := pgx.BeginTxFunc(context.Background(), p.conn, options, func(tx pgx.Tx) (err error) {
			n, err = p.fillTransaction(tx)
			return err
		})
		switch {
		case errors.Is(err, errRolledBack):
		case err != nil:
			return events, err
		default:
			events += n
		}
	}
	return events, nil
}

// fillTransaction publishes up to three events in random ways, and may then sleep or roll back.
func (p *stressPublisher) fillTransaction(tx pgx.Tx) (events int, err error) {
	if p.random.IntN(3) == 0 { // The transaction then takes the gate before its commit.
		_, err := tx.Exec(context.Background(), "SET CONSTRAINTS ALL IMMEDIATE")
		if err != nil {
			return 0, err
		}
	}
	ctx := context.Background()
	for range 1 + p.random.IntN(3) {
		switch p.random.IntN(8) {
		case 0: // in a savepoint that is rolled back
			if err := pgx.BeginFunc(ctx, tx, func(inner pgx.Tx) error {
				if err := p.insert(ctx, inner); err != nil {
					return err
				}
				return errRolledBack
			}); !errors.Is(err, errRolledBack) {
				return 0, err
			}
		case 1: // in a savepoint that is released
			if err := pgx.BeginFunc(ctx, tx, func(inner pgx.Tx) error { return p.insert(ctx, inner) }); err != nil {
				return 0, err
			}
			events++
		case 2: // at commit time, through the deferred trigger
			if _, err := tx.Exec(ctx, "INSERT INTO orders DEFAULT VALUES"); err != nil {
				return 0, err
			}
			events++
		default:
			if err := p.insert(ctx, tx); err != nil {
				return 0, err
			}
			events++
		}
	}
	switch n := p.random.IntN(500); {
	case n == 0: // This can outlast one attempt to close the gate.
		_, err = tx.Exec(ctx, "SELECT pg_sleep($1)", p.random.Float64()/4)
	case n < 50:
		return 0, errRolledBack
	case n < 100:
		_, err = tx.Exec(ctx, "SELECT pg_sleep($1)", p.random.Float64()/200)
	}
	return events, err
}

func (p *stressPublisher) insert(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('thing', gen_random_uuid(), 'Happened', '{"version": 1, "data": {}}')`)
	return err
}
