package e2e_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// A worker can record a success late, for example after it was frozen. If a change in the meantime
// causes a redelivery, the handler's transaction must not take effect twice.
func TestLateSuccessKeepsItsReceipt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ meanwhile, afterwards string }{
		"the event has become a dead letter": {
			meanwhile: `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
				SELECT id, 'shop/ledger', aggregate_type, aggregate_id, false, 10, 'infinity' FROM events.outbox`,
			afterwards: "UPDATE events.outbox_owed SET next_retry_at = now()",
		},
		"another release has dropped the type": {
			meanwhile:  "UPDATE events.outbox_subscriber SET types = '{Paid}', walked = 0",
			afterwards: "UPDATE events.outbox_period SET awaited = '{Placed}'",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, "CREATE TABLE effect (event BIGINT)")
			pool := appPool(t, db)
			calls := make(chan *outbox.Event, 10)
			mayReturn := make(chan struct{})
			release := sync.OnceFunc(func() { close(mayReturn) })
			defer release()
			handler := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return bookOnce(ctx, tx, e) })
				calls <- e
				<-mayReturn
				if errors.Is(err, outbox.ErrAlreadyDelivered) {
					return nil
				}
				return err
			})
			start := func() *running {
				return startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: "shop"}, func(w *outbox.Worker) {
					w.Subscribe("Placed", "ledger", handler, outbox.Transactional())
				})
			}

			late := start()
			publish1(t, db.Pool, newMessage("Placed"))
			receive(t, calls)
			db.Exec(t, c.meanwhile)
			release()
			err := late.stop()
			if err != nil {
				t.Fatal(err)
			}

			db.Exec(t, c.afterwards)
			start()
			receive(t, calls)
			eventually(t, db.Pool, 0, "EXISTS (SELECT FROM events.outbox_owed) OR EXISTS (SELECT FROM events.outbox_receipt)")
			var effects int
			err = db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM effect").Scan(&effects)
			if err != nil || effects != 1 {
				t.Errorf("the event took effect %d times, error %v", effects, err)
			}
		})
	}
}

// The function that settles turns a subscriber's types into patterns for LIKE.
func TestSuccessDeletesItsReceipt(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: "shop"}, func(w *outbox.Worker) {
		w.Subscribe(`a\_%*`, "ledger", outbox.TypedTx(appPool(t, db), succeed))
	})
	publish1(t, db.Pool, newMessage(`a\_%b`))
	eventually(t, db.Pool, 1, `published_at IS NOT NULL
		AND NOT EXISTS (SELECT FROM events.outbox_owed) AND NOT EXISTS (SELECT FROM events.outbox_receipt)`)
}

// A handler that commits and then fails leaves a receipt behind. The receipt must keep a retry from
// repeating the effect, but not a replay or a resend.
func TestReceiptOfADeadLetter(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	type step func(ctx context.Context, db admin.DB, subscriber string) error
	discard := func(ctx context.Context, db admin.DB, _ string) error {
		parts, err := inspect.Find(ctx, db, inspect.Filter{State: admin.Dead})
		if err != nil {
			return err
		}
		_, err = actions.Discard(ctx, db, parts, admin.CopyLines(io.Discard), actions.Order{})
		return err
	}
	replay := func(ctx context.Context, db admin.DB, subscriber string) error {
		_, err := actions.Replay(ctx, db, subscriber, actions.ReplayOptions{})
		return err
	}
	resend := func(ctx context.Context, db admin.DB, subscriber string) error {
		_, err := actions.Resend(ctx, db, []int64{1, 2}, subscriber, actions.Order{})
		return err
	}
	exec := func(statement string) step {
		return func(ctx context.Context, db admin.DB, _ string) error {
			_, err := db.Exec(ctx, statement)
			return err
		}
	}
	remove := exec("DELETE FROM events.outbox_owed")
	retry := exec("UPDATE events.outbox_owed SET next_retry_at = now()")

	for name, c := range map[string]struct {
		steps   []step
		effects string
	}{
		"discard and replay": {[]step{discard, replay}, "{1,2}"}, // A replay skips discarded events.
		"discard and resend": {[]step{discard, resend}, "{1,1,2,2}"},
		"DELETE and replay":  {[]step{remove, replay}, "{1,1,2,2}"},
		"DELETE and resend":  {[]step{remove, resend}, "{1,1,2,2}"},
		"replay and retry":   {[]step{replay, retry}, "{1,2}"},
		"resend and retry":   {[]step{resend, retry}, "{1,2}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, "CREATE TABLE effect (event BIGINT)")
			// Another group has yet to receive the events, which keeps them in the table.
			drainLedger(t, db, "other", nil)
			drainLedger(t, db, "shop", nil)
			db.Exec(t, "SELECT events.publish('order', 1, 'Placed', '{}') FROM generate_series(1, 2)")
			drainLedger(t, db, "shop", outbox.Undeliverable(errors.New("no such mailbox")))
			for _, step := range c.steps {
				err := step(t.Context(), db.Pool, "shop/ledger")
				if err != nil {
					t.Fatal(err)
				}
			}
			drainLedger(t, db, "shop", nil)

			var effects string
			err := db.Pool.QueryRow(t.Context(), "SELECT array_agg(event ORDER BY event)::text FROM effect").Scan(&effects)
			if err != nil || effects != c.effects {
				t.Errorf("the effects are %s, want %s; error %v", effects, c.effects, err)
			}
		})
	}
}

// A killed worker leaves the receipts of events that it has not marked. A rebuilt table must get
// those events too, and each only once.
func TestReplayIncludesEventsWithReceipts(t *testing.T) {
	t.Parallel()
	const fail = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
		SELECT id, $1, aggregate_type, aggregate_id, false, 1, now() FROM events.outbox WHERE id = 2`
	for name, c := range map[string]struct {
		group                        string
		inRetry, duringEarlierReplay bool
	}{
		"named group":              {group: "shop"},
		"unnamed group":            {group: unnamed},
		"after a failed attempt":   {group: "shop", inRetry: true},
		"during an earlier replay": {group: "shop", duringEarlierReplay: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			ledger := groups.Stored(configure(t, outbox.Config{Group: c.group}).Group, "ledger")
			replay := func() {
				_, err := actions.Replay(t.Context(), db.Pool, ledger, actions.ReplayOptions{})
				if err != nil {
					t.Fatal(err)
				}
			}
			db.Exec(t, "CREATE TABLE effect (event BIGINT, position SERIAL)")
			db.Exec(t, "SELECT events.publish('order', 1, 'Placed', '{}')")
			drainLedger(t, db, c.group, nil)
			db.Exec(t, "SELECT events.publish('order', 1, 'Placed', '{}') FROM generate_series(2, 3)")
			if c.inRetry {
				db.Exec(t, fail, ledger)
			}
			if c.duringEarlierReplay {
				replay()
				db.Exec(t, "SELECT events.outbox_complete(1, $1)", ledger)
			}
			db.Exec(t, "SELECT events.outbox_complete(2, $1)", ledger)

			replay()
			db.Exec(t, "TRUNCATE effect")
			drainLedger(t, db, c.group, nil)
			var effects string
			err := db.Pool.QueryRow(t.Context(), "SELECT array_agg(event ORDER BY position)::text FROM effect").Scan(&effects)
			if err != nil || effects != "{1,2,3}" {
				t.Errorf("the effects are %s, want {1,2,3}; error %v", effects, err)
			}
		})
	}
}

// drainLedger runs a subscriber that books each event, and returns result after its commit.
func drainLedger(t *testing.T, db *pgtest.DB, group string, result error) {
	t.Helper()
	pool := appPool(t, db)
	w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL, Group: group}))
	if err != nil {
		t.Fatal(err)
	}
	w.Subscribe("Placed", "ledger", outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return bookOnce(ctx, tx, e) })
		if err != nil && !errors.Is(err, outbox.ErrAlreadyDelivered) {
			return err
		}
		return result
	}), outbox.Transactional())
	_, err = w.Drain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
}

func bookOnce(ctx context.Context, tx pgx.Tx, e *outbox.Event) error {
	err := outbox.Complete(ctx, tx)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "INSERT INTO effect VALUES ($1)", e.ID)
	return err
}

// A call that times out behind another transaction's receipt has not run the service's function.
// The server's timeout comes first if the service has set a shorter one, or if the worker stalls.
func TestWaitForAnOpenReceiptCostsNoAttempt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		handlerTimeout time.Duration
		setting        string
	}{
		"HandlerTimeout":    {200 * time.Millisecond, ""},
		"lock_timeout":      {time.Hour, "lock_timeout"},
		"statement_timeout": {time.Hour, "statement_timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			backlog(t, db, "Paid", 1)
			_, err := db.Connect(t).Exec(t.Context(), "BEGIN; SELECT events.outbox_complete(1, 'app/ledger')")
			if err != nil {
				t.Fatal(err)
			}
			pool := appPool(t, db)
			if c.setting != "" { // PgBouncer would refuse the parameter.
				pool = directPoolOf(t, db.URL, 4, func(config *pgxpool.Config) {
					config.ConnConfig.RuntimeParams[c.setting] = "500ms"
				})
			}

			startWorker(t, outbox.Config{DatabaseURL: db.URL, HandlerTimeout: c.handlerTimeout}, func(w *outbox.Worker) {
				w.Subscribe("Paid", "ledger", outbox.TypedTx(pool, succeed))
			})
			awaitFailures(t, db, 1, "true")
			var attempts int
			var cause string
			err = db.Pool.QueryRow(t.Context(), "SELECT retry_count, last_error FROM events.outbox_failures").Scan(&attempts, &cause)
			if err != nil || attempts != 0 || !strings.Contains(cause, "for a lock") {
				t.Errorf("%d attempts after %q, want none after a wait for a lock; error %v", attempts, cause, err)
			}
		})
	}
}
