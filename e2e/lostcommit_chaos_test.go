//go:build unix

package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// TestLostCommitsChaos lets the database fail at a random point of a backlog, on which two replicas
// of each group work. It loses handlers' transactions, marks and receipts alike.
func TestLostCommitsChaos(t *testing.T) {
	tier.In(t, tier.Slow, tier.Failover)
	withoutPooler(t, "the test runs its own servers")
	t.Parallel()
	for name, newOutage := range map[string]func(*testing.T) outage{
		"asynchronous failover": newAsyncFailover,
		"crash of a process":    newProcessCrash,
	} {
		for seed := range uint64(max(*failovers/2, 1)) {
			t.Run(fmt.Sprint(name, " ", seed), func(t *testing.T) {
				t.Parallel()
				loseCommitsUnderLoad(t, newOutage(t), rand.New(rand.NewPCG(seed, 0)))
			})
		}
	}
}

func loseCommitsUnderLoad(t *testing.T, o outage, random *rand.Rand) {
	const backlog = 1500
	const later = 100
	const publish = "SELECT events.publish('account', n % $2::int, 'Paid', '{}') FROM generate_series(1, $1::int) n"
	accounts := 1 + random.IntN(40)
	address := fmt.Sprintf("host=%s user=postgres dbname=postgres", o.host)
	expect.NoError(t, migrations.Apply(t.Context(), o.server.URL("postgres")))
	before := poolAt(t, o.server.URL("postgres"))
	mustExec(t, before, "CREATE TABLE booked (position serial, subscriber text, event bigint)")
	o.prepare()
	before.Reset() // The primary may have been restarted.

	// Until the loss has begun, the handlers stop at a random event, so that work is left.
	pauseAt := 1 + random.Int64N(backlog/2)
	losing := make(chan struct{})
	subscribers := map[string]string{"billing": "single", "ledger": "shared"}
	for range 2 {
		for group, name := range subscribers {
			pool := poolOf(t, address, 4)
			book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ any) error {
				_, err := tx.Exec(ctx, "INSERT INTO booked (subscriber, event) VALUES ($1, $2)", name, e.ID)
				return err
			}
			h := outbox.TypedTx(pool, book)
			if name == "shared" {
				h = outbox.TypedTxBatch(pool, book)
			}
			cfg := outbox.Config{DatabaseURL: address, Group: group, PollInterval: time.Second, Retry: outbox.Ladder(time.Millisecond)}
			cfg.Observer.Called = func(c outbox.Call) {
				if c.Event.ID >= pauseAt {
					awaitClosed(t, losing)
				}
			}
			startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe("Paid", name, h, outbox.WithTimeout(never)) })
		}
	}
	mustExec(t, before, publish, backlog, accounts)
	booked := func(atLeast int64) func() error {
		return func() error {
			const query = "SELECT FROM booked WHERE subscriber = 'single' HAVING max(event) >= $1"
			return before.QueryRow(t.Context(), query, atLeast).Scan()
		}
	}
	pgtest.Eventually(t, booked(pauseAt))
	o.beginLoss()
	close(losing)
	pgtest.Eventually(t, booked(pauseAt+100+random.Int64N(200)))
	after := poolAt(t, o.fail().URL("postgres"))

	mustExec(t, after, publish, later, accounts)
	awaitRows(t, after, "(SELECT DISTINCT subscriber, event FROM booked) b", len(subscribers)*(backlog+later), "true")
	awaitRows(t, after, "events.outbox_receipt", 0, "true")
	for _, name := range subscribers {
		var events, bookings []int64
		expect.NoError(t, after.QueryRow(t.Context(), `SELECT ARRAY(SELECT id FROM events.outbox ORDER BY aggregate_id, id),
			ARRAY(SELECT b.event FROM booked b LEFT JOIN events.outbox e ON e.id = b.event
			      WHERE b.subscriber = $1 ORDER BY e.aggregate_id, b.position)`, name).Scan(&events, &bookings))
		if !slices.Equal(bookings, events) {
			i := 0
			for i < min(len(bookings), len(events)) && bookings[i] == events[i] {
				i++
			}
			t.Errorf("%s has %d bookings for %d events; by account, they differ from here on: %v, want %v",
				name, len(bookings), len(events), bookings[i:min(i+20, len(bookings))], events[i:min(i+20, len(events))])
		}
	}
}
