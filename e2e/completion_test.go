package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// A script is the body of a handler. Each step is SQL, or one of the constants below.
type script []string

const (
	stepComplete          = "call Complete"
	stepCompleteElsewhere = "call Complete in another transaction"
	stepCommit            = "call Commit, and ignore its error"
	stepRollback          = "call Rollback"
	stepFail              = "run a statement that fails, and ignore its error"
	stepClaimDelivered    = "return ErrAlreadyDelivered"
	stepBook              = "INSERT INTO effect VALUES (1)"
)

// scriptedTx runs scripts in a transaction of either driver.
type scriptedTx struct {
	exec                       func(statement string) error
	complete, commit, rollback func() error
}

func scriptedPGX(ctx context.Context, tx pgx.Tx) scriptedTx {
	return scriptedTx{
		exec: func(statement string) error {
			_, err := tx.Exec(ctx, statement)
			return err
		},
		complete: func() error { return outbox.Complete(ctx, tx) },
		commit:   func() error { return tx.Commit(ctx) },
		rollback: func() error { return tx.Rollback(ctx) },
	}
}

func scriptedSQL(ctx context.Context, tx *sql.Tx) scriptedTx {
	return scriptedTx{
		exec: func(statement string) error {
			_, err := tx.ExecContext(ctx, statement)
			return err
		},
		complete: func() error { return outbox.CompleteSQL(ctx, tx) },
		commit:   tx.Commit,
		rollback: tx.Rollback,
	}
}

func (tx scriptedTx) run(ctx context.Context, db *pgtest.DB, steps script) error {
	for _, step := range steps {
		var err error
		switch step {
		case stepComplete:
			err = tx.complete()
		case stepCompleteElsewhere:
			err = pgx.BeginFunc(ctx, db.Pool, func(other pgx.Tx) error { return outbox.Complete(ctx, other) })
		case stepCommit:
			_ = tx.commit()
		case stepRollback:
			err = tx.rollback()
		case stepFail:
			_ = tx.exec("SELECT 1/0")
		case stepClaimDelivered:
			err = outbox.ErrAlreadyDelivered
		default:
			err = tx.exec(step)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// attempt is the expected result of one handler call.
type attempt struct {
	effects int
	failure string // a part of the error, or empty if the event is delivered
}

// check lets h handle one event.
func (want attempt) check(t *testing.T, db *pgtest.DB, h outbox.Handler, middleware ...outbox.Middleware) {
	t.Helper()
	db.Exec(t, "CREATE TABLE effect (event BIGINT UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	backlog(t, db, "Paid", 1)
	w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}))
	if err != nil {
		t.Fatal(err)
	}
	w.Use(middleware...)
	w.Subscribe("Paid", "ledger", h, outbox.Transactional())
	_, err = w.Drain(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	const result = `SELECT (SELECT count(*) FROM effect),
		COALESCE((SELECT last_error FROM events.outbox_failures), ''), ` + isDelivered + ` FROM events.outbox`
	var got attempt
	var delivered bool
	err = db.Pool.QueryRow(t.Context(), result).Scan(&got.effects, &got.failure, &delivered)
	if err != nil {
		t.Fatal(err)
	}
	if got.effects != want.effects || delivered != (want.failure == "") || !strings.Contains(got.failure, want.failure) {
		t.Errorf("delivered is %t with %+v, want %+v", delivered, got, want)
	}
}

func openSQL(t *testing.T, db *pgtest.DB) *sql.DB {
	sqlDB := stdlib.OpenDB(*appPool(t, db).Config().ConnConfig)
	t.Cleanup(func() { _ = sqlDB.Close() })
	return sqlDB
}

func TestTypedTxDeliversOnlyWhatItCommits(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	const ended = "must not commit or roll back"
	const nested = "remove the call of Complete"
	for name, c := range map[string]struct {
		steps script
		want  attempt
	}{
		"no mistake":          {script{stepBook}, attempt{effects: 1}},
		"a savepoint":         {script{"SAVEPOINT s", stepFail, "ROLLBACK TO s", stepBook}, attempt{effects: 1}},
		"Complete":            {script{stepComplete, stepBook}, attempt{failure: nested}},
		"Complete elsewhere":  {script{stepCompleteElsewhere, stepBook}, attempt{failure: nested}},
		"ErrAlreadyDelivered": {script{stepBook, stepClaimDelivered}, attempt{failure: "returned ErrAlreadyDelivered"}},
		"an ignored error":    {script{stepBook, stepFail}, attempt{failure: "rollback"}},
		"a failed commit":     {script{stepBook, stepBook}, attempt{failure: "23505"}},
		"Rollback":            {script{stepBook, stepRollback}, attempt{failure: ended}},
		"work after Rollback": {script{stepRollback, stepBook}, attempt{failure: ended}},
		"ROLLBACK as SQL":     {script{stepBook, "ROLLBACK"}, attempt{failure: ended}},
		"Commit":              {script{stepBook, stepCommit}, attempt{effects: 1, failure: ended}},
		"COMMIT as SQL":       {script{stepBook, "COMMIT"}, attempt{effects: 1, failure: ended}},
	} {
		t.Run(name+" with pgx", func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			c.want.check(t, db, outbox.TypedTx(appPool(t, db), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ any) error {
				return scriptedPGX(ctx, tx).run(ctx, db, c.steps)
			}))
		})
		t.Run(name+" with sql", func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			c.want.check(t, db, outbox.TypedSQLTx(openSQL(t, db), func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, _ any) error {
				return scriptedSQL(ctx, tx).run(ctx, db, c.steps)
			}))
		})
	}
}

const notCommitted = "was not committed"

func TestCompleteCountsOnlyIfCommitted(t *testing.T) {
	t.Parallel()
	commits := script{stepComplete, stepBook, stepCommit}
	rollsBack := script{stepComplete, stepBook, stepRollback}
	once := attempt{effects: 1}
	lost := attempt{failure: notCommitted}
	for name, c := range map[string]struct {
		transactions []script
		want         attempt
	}{
		"a commit":                 {[]script{commits}, once},
		"a rollback":               {[]script{rollsBack}, lost},
		"a retry after a rollback": {[]script{rollsBack, commits}, once},
		"a retry after a commit":   {[]script{commits, commits}, once},
		"a retry that rolls back":  {[]script{rollsBack, rollsBack}, lost},
		"ROLLBACK as SQL":          {[]script{{stepComplete, stepBook, "ROLLBACK", stepCommit}}, lost},
		"an ignored error":         {[]script{{stepComplete, stepBook, stepFail, stepCommit}}, lost},
		"a failed commit":          {[]script{{stepComplete, stepBook, stepBook, stepCommit}}, lost},
		"ErrAlreadyDelivered":      {[]script{{stepComplete, stepBook, stepClaimDelivered}}, lost},
		"a savepoint rolled back":  {[]script{{"SAVEPOINT s", stepComplete, stepBook, "ROLLBACK TO s", stepCommit}}, lost},
		"a savepoint retried":      {[]script{{"SAVEPOINT s", stepComplete, "ROLLBACK TO s", stepComplete, stepBook, stepCommit}}, once},
		"Complete twice":           {[]script{{stepComplete, stepComplete, stepBook, stepCommit}}, attempt{failure: "twice"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := appPool(t, db)
			c.want.check(t, db, outbox.HandlerFunc(func(ctx context.Context, _ *outbox.Event) error {
				for _, steps := range c.transactions {
					tx, err := pool.Begin(ctx)
					if err != nil {
						return err
					}
					err = scriptedPGX(ctx, tx).run(ctx, db, steps)
					_ = tx.Rollback(ctx)
					if err != nil && !errors.Is(err, outbox.ErrAlreadyDelivered) {
						return err
					}
				}
				return nil
			}))
		})
	}
}

func TestMiddlewareMayOwnTheTransaction(t *testing.T) {
	t.Parallel()
	for end, want := range map[string]attempt{stepCommit: {effects: 1}, stepRollback: {failure: notCommitted}} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := appPool(t, db)
			var tx pgx.Tx
			handler := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error { return bookOnce(ctx, tx, e) })
			want.check(t, db, handler, func(next outbox.Handler) outbox.Handler {
				return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) (err error) {
					tx, err = pool.Begin(ctx)
					if err != nil {
						return err
					}
					handlerErr := next.Handle(ctx, e)
					endErr := scriptedPGX(ctx, tx).run(ctx, db, script{end})
					return errors.Join(handlerErr, endErr)
				})
			})
		})
	}
}

func TestOnlyMiddlewareMayDropTheErrorOfTypedTx(t *testing.T) {
	t.Parallel()
	fail := func(context.Context, pgx.Tx, *outbox.Event, any) error { return errors.New("no") }
	dropError := func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			_ = next.Handle(ctx, e)
			return nil
		})
	}
	db := pgtest.Database(t)
	attempt{failure: notCommitted}.check(t, db, dropError(outbox.TypedTx(appPool(t, db), fail)))
	db = pgtest.Database(t)
	attempt{}.check(t, db, outbox.TypedTx(appPool(t, db), fail), dropError)
}

// The receipt of the first handler makes the second one skip the event.
func TestSecondTypedTxIsNotSkippedSilently(t *testing.T) {
	t.Parallel()
	refused := attempt{effects: 1, failure: "a subscriber of its own"}
	for calls, want := range map[string]attempt{
		"pgx sql":       refused,
		"sql pgx":       refused,
		"own pgx":       refused,
		"pgx pgx":       {effects: 1}, // as a wrapper that retries does
		"abandoned pgx": {effects: 1},
	} {
		t.Run(calls, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := appPool(t, db)
			own := func(end string) outbox.HandlerFunc {
				return func(ctx context.Context, _ *outbox.Event) error {
					tx, err := pool.Begin(ctx)
					if err != nil {
						return err
					}
					return scriptedPGX(ctx, tx).run(ctx, db, script{stepComplete, stepBook, end})
				}
			}
			handlers := map[string]outbox.Handler{
				"own":       own(stepCommit),
				"abandoned": own(stepRollback),
				"pgx": outbox.TypedTx(pool, func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ struct{}) error {
					return scriptedPGX(ctx, tx).exec(stepBook)
				}),
				"sql": outbox.TypedSQLTx(openSQL(t, db), func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, _ struct{}) error {
					return scriptedSQL(ctx, tx).exec(stepBook)
				}),
			}
			want.check(t, db, outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				for name := range strings.FieldsSeq(calls) {
					if err := handlers[name].Handle(ctx, e); err != nil {
						return err
					}
				}
				return nil
			}))
		})
	}
}
