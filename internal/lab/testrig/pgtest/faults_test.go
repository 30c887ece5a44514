package pgtest_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestFailEach(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool, faults := pgtest.EmptyDatabase(t).FaultyPool(t)
	var failed []string
	faults.FailEach(t, func() error {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			// This fails by itself if an earlier call has committed.
			if _, err := tx.Exec(ctx, "CREATE TABLE once ()"); err != nil {
				return err
			}
			var batch pgx.Batch
			batch.Queue("SELECT 1")
			batch.Queue("SELECT 2")
			return tx.SendBatch(ctx, &batch).Close()
		})
		failed = append(failed, faults.Failed())
		return err
	})
	want := []string{"begin", "CREATE TABLE once ()", "a batch", "commit", ""}
	if !slices.Equal(failed, want) {
		t.Errorf("failed statements = %q, want %q: each fails once, and then none", failed, want)
	}
}
