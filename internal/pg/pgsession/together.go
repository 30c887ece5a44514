package pgsession

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Check runs statements that write nothing, one after the other.
type Check func(*eventsdb.Queries) error

// Together returns the error of the first check that fails, as if the checks ran in order. But each
// round trip carries the next statement of every check, so together they take as long as the
// longest. The checks never run concurrently.
//
// Each round trip is a transaction with the required settings, so conn may lead through a pooler.
func Together(ctx context.Context, conn *pgx.Conn, checks ...Check) (err error) {
	var pending []*runningCheck
	for _, check := range checks {
		c := &runningCheck{check: check}
		resume, stop := iter.Pull(c.run)
		defer stop()
		c.resume = resume
		c.resume()
		pending = append(pending, c)
	}
	for {
		if failed := slices.IndexFunc(pending, func(c *runningCheck) bool { return c.failure != nil }); failed >= 0 {
			err = pending[failed].failure
			pending = pending[:failed] // Only an earlier check can still change the result.
		}
		pending = slices.DeleteFunc(pending, func(c *runningCheck) bool { return c.ended })
		if len(pending) == 0 {
			return err
		}
		if sendErr := sendNext(ctx, conn, pending); sendErr != nil {
			return sendErr
		}
	}
}

// TogetherAsOwner is [Together] with the protection of [OwnerStatements], for checks that normally
// need one statement each. Only their first round trip is pinned to the session. On a pooled
// connection, the checks run one after the other.
func TogetherAsOwner(ctx context.Context, conn *pgx.Conn, checks ...Check) error {
	if IsPooled(conn) {
		q := eventsdb.New(OwnerStatements(conn))
		for _, check := range checks {
			err := check(q)
			if err != nil {
				return err
			}
		}
		return nil
	}
	s := sessionOf(conn.PgConn())
	if s.proxied {
		pin := func(q *eventsdb.Queries) error { return explainFailedPin(q.RequireSession(ctx, s.pid)) }
		checks = append([]Check{pin}, checks...)
	}
	return Together(ctx, conn, checks...)
}

// runningCheck is a coroutine that pauses at each of its statements.
type runningCheck struct {
	check   Check
	resume  func() (struct{}, bool)
	ended   bool
	failure error

	sql  string // the statement at which it pauses
	args []any
	rows pgx.Rows // the statement's result, or nil after err
	err  error
}

func (c *runningCheck) run(pause func(struct{}) bool) {
	query := func(_ context.Context, sql string, args []any) (pgx.Rows, error) {
		c.sql = sql
		c.args = args
		resumed := pause(struct{}{})
		if !resumed {
			return nil, errors.New("an earlier check has failed")
		}
		return c.rows, c.err
	}
	c.failure = c.check(eventsdb.New(QueryFunc(query)))
	c.ended = true
}

// sendNext sends the statements at which checks pause, and resumes each check with its result. The
// server skips the statements after one that fails, so their checks remain paused.
func sendNext(ctx context.Context, conn *pgx.Conn, checks []*runningCheck) error {
	preamble := []string{"BEGIN ISOLATION LEVEL READ COMMITTED", "SET LOCAL statement_timeout = 0", transactionSettings}
	var batch pgconn.Batch
	for _, sql := range preamble {
		batch.ExecParams(sql, nil, nil, nil, nil)
	}
	for _, c := range checks {
		var params pgx.ExtendedQueryBuilder
		if err := params.Build(conn.TypeMap(), nil, c.args); err != nil {
			return err
		}
		batch.ExecParams(c.sql, params.ParamValues, nil, params.ParamFormats, nil)
	}
	batch.ExecParams("COMMIT", nil, nil, nil, nil)

	timeout.Progress(ctx)
	results := conn.PgConn().ExecBatch(ctx, &batch)
	for range preamble {
		if results.NextResult() {
			_, _ = results.ResultReader().Close() // The first check gets any error.
		}
	}
	for _, c := range checks {
		c.rows, c.err = nextRows(conn, results)
		c.resume()
		if c.err != nil {
			break
		}
		if _, failed := errors.AsType[*pgconn.PgError](c.rows.Err()); failed {
			break
		}
	}
	_ = results.Close() // The check whose statement failed has got the error.
	if conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return nil
	}
	return conn.PgConn().Exec(ctx, "ROLLBACK").Close()
}
