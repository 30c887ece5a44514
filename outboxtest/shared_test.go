package outboxtest_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

func TestDeliverShowsALeakingSetting(t *testing.T) {
	t.Parallel()
	for _, group := range []outboxtest.Group{"", "billing"} {
		db := outboxtest.New(t, nil)
		_, err := db.Exec(t.Context(), `SELECT events.publish('order', 1, 'Paid', '"acme"'), events.publish('order', 2, 'Paid', '""')`)
		if err != nil {
			t.Fatal(err)
		}
		var leaked string
		group.Deliver(t, db, func(w *outbox.Worker) {
			_ = w.Subscribe("Paid", "ledger", outbox.TypedTxBatch(db.Pool, func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, tenant string) error {
				if tenant == "" {
					return tx.QueryRow(ctx, "SELECT COALESCE(current_setting('app.tenant', true), '')").Scan(&leaked)
				}
				_, err := tx.Exec(ctx, "SELECT set_config('app.tenant', $1, true)", tenant)
				return err
			}))
		})
		if leaked != "acme" {
			t.Errorf("group %q: the second event saw the tenant %q, so it shared no transaction", group, leaked)
		}
	}
}
