package pgsession_test

import (
	"errors"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Checks that run together must end as they do one after the other.
func TestTogether(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	conn := pgtest.EmptyDatabase(t).Connect(t)
	succeed := func(q *eventsdb.Queries) error {
		pid, err := q.BackendPID(ctx)
		if err == nil && uint32(pid) != conn.PgConn().PID() {
			t.Errorf("the result is %d", pid)
		}
		return err
	}
	failToParse := func(q *eventsdb.Queries) error {
		_, err := q.SchemaFacts(ctx)
		return err
	}
	failToRun := func(q *eventsdb.Queries) error { return q.RequireSession(ctx, 0) }
	ignoring := func(step pgsession.Check) pgsession.Check {
		return func(q *eventsdb.Queries) error {
			if step(q) == nil {
				t.Error("a statement did not fail")
			}
			return nil
		}
	}
	refuse := func(*eventsdb.Queries) error { return errors.New("refused") }
	steps := []pgsession.Check{succeed, succeed, ignoring(failToParse), ignoring(failToRun), failToParse, failToRun, refuse}

	rapid.Check(t, func(t *rapid.T) {
		var checks []pgsession.Check
		var want error
		for _, plan := range rapid.SliceOfN(rapid.SliceOfN(rapid.IntRange(0, len(steps)-1), 0, 4), 0, 4).Draw(t, "checks") {
			check := func(q *eventsdb.Queries) error {
				for _, i := range plan {
					if err := steps[i](q); err != nil {
						return err
					}
				}
				return nil
			}
			checks = append(checks, check)
			if want == nil {
				want = check(eventsdb.New(conn))
			}
		}
		got := pgsession.Together(ctx, conn, checks...)
		if (got == nil) != (want == nil) || got != nil && got.Error() != want.Error() || conn.PgConn().TxStatus() != 'I' {
			t.Fatalf("got %v, want %v; the session's status is %c", got, want, conn.PgConn().TxStatus())
		}
	})
}
