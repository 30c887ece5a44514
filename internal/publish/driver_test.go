package publish_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// bunTx behaves like bun.Tx, which fills in ? itself and passes no arguments to the driver.
type bunTx struct{ *sql.Tx }

func (tx bunTx) QueryRowContext(ctx context.Context, query string, _ ...any) *sql.Row {
	return tx.Tx.QueryRowContext(ctx, query)
}

func TestPublishExplainsDroppedArguments(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			pool, err := sql.Open(driver, db.URL)
			if err != nil {
				t.Fatal(err)
			}
			defer pool.Close()
			tx, err := pool.BeginTx(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = tx.Rollback() }()
			_, err = outbox.PublishSQL(t.Context(), bunTx{tx}, placed(1))
			wantText(t, err, "with bun, pass tx.Tx")
		})
	}
}

func TestCompleteExplainsDroppedArguments(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool, err := sql.Open("pgx", db.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pool.Close() })
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "billing"})
	if err != nil {
		t.Fatal(err)
	}
	result := make(chan error, 1)
	handler := outbox.HandlerFunc(func(ctx context.Context, _ *outbox.Event) error {
		tx, err := pool.BeginTx(ctx, nil)
		if err == nil {
			err = outbox.CompleteSQL(ctx, bunTx{tx})
			_ = tx.Rollback()
		}
		result <- err
		return outbox.Undeliverable(err)
	})
	if err := worker.Subscribe("OrderPlaced", "ledger", handler, outbox.Transactional()); err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, worker)
	db.Exec(t, "SELECT events.publish('order', 1, 'OrderPlaced', '{}')")

	err = <-result
	wantText(t, err, "with bun, pass tx.Tx")
}
