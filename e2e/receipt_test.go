package e2e_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/testrig/pgtest"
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
			calls := make(chan *outbox.Event, 10)
			mayReturn := make(chan struct{})
			release := sync.OnceFunc(func() { close(mayReturn) })
			defer release()
			handler := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				err := pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error { return bookOnce(ctx, tx, e) })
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
		w.Subscribe(`a\_%*`, "ledger", outbox.TypedTx(db.Pool, succeed))
	})
	publish1(t, db.Pool, newMessage(`a\_%b`))
	eventually(t, db.Pool, 1, `published_at IS NOT NULL
		AND NOT EXISTS (SELECT FROM events.outbox_owed) AND NOT EXISTS (SELECT FROM events.outbox_receipt)`)
}

func bookOnce(ctx context.Context, tx pgx.Tx, e *outbox.Event) error {
	err := outbox.Complete(ctx, tx)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "INSERT INTO effect VALUES ($1)", e.ID)
	return err
}
