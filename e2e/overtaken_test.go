package e2e_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// Handlers and operators know an overtaken event by the public id that its publisher has looked up.
func TestOvertakenEventArrivesWithItsPublicID(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	events := make(chan *outbox.Event, 2)
	handler := outbox.TypedTx(poolOf(t, db.URL, 2), func(_ context.Context, _ pgx.Tx, e *outbox.Event, _ any) error {
		events <- e
		return nil
	})
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
		w.Subscribe("Placed", "ledger", handler, outbox.Transactional())
	})
	m := newMessage("Placed")
	slow, err := db.Connect(t).Begin(t.Context())
	expect.NoError(t, err)
	firstID := publish1(t, slow, m)
	savepoint, err := slow.Begin(t.Context())
	expect.NoError(t, err)
	public, err := outbox.LookupPublicID(t.Context(), savepoint, firstID)
	expect.NoError(t, err)
	expect.NoError(t, savepoint.Rollback(t.Context()))
	publish1(t, db.Pool, m)
	expect.NoError(t, slow.Commit(t.Context()))

	receive(t, events)
	e := receive(t, events)
	expect.Equal(t, "the event's id", e.ID, firstID+2)
	expect.Equal(t, "the event's public id", e.PublicID, public)
	eventually(t, db.Pool, 2, isDelivered)
	expect.Equal(t, "the worker has warned of the note", strings.Contains(w.log.String(), "envelope_members_ignored"), false)

	place, err := inspect.Locate(t.Context(), db.Pool, public.String())
	expect.NoError(t, err)
	expect.Equal(t, "the event that the public id locates", place.Event, e.ID)
	detail, err := inspect.Show(t.Context(), db.Pool, e.ID)
	expect.NoError(t, err)
	expect.Equal(t, "the public id that operators see", detail.PublicID, public)
}

// Together, the handlers would publish for more aggregates than the lock table has turns for.
func TestSharedTransactionKeepsItsTurns(t *testing.T) {
	t.Parallel()
	l := newSharedLedger(t)
	// A share of the lock table then has one turn, and there are 32 shares.
	l.Exec(t, `DO $$ BEGIN EXECUTE replace(replace(pg_get_functiondef('events.outbox_take_turns'::regproc),
		$s$current_setting('max_locks_per_transaction')$s$, '2'), $s$current_setting('max_connections')$s$, '1'); END $$`)
	l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
		return tx.exec(ctx, "SELECT events.publish('item', 100 * $1::bigint + i, 'Sold') FROM generate_series(1, 10) i", e.ID)
	}
	l.start(l.handler("pool"))
	l.awaitBooked(sharedEvents)
	var most int
	expect.NoError(t, l.Pool.QueryRow(t.Context(), "SELECT count(*) FROM booked GROUP BY tx ORDER BY 1 DESC LIMIT 1").Scan(&most))
	if most > 3 {
		t.Errorf("%d events have shared a transaction, which has turns for the aggregates of 3", most)
	}
}
