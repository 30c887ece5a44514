package batch_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func inOrder(ctx context.Context, steps ...batch.Step) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Steps must end as they do one after the other, however they are nested.
func TestStepsEndAsInOrder(t *testing.T) {
	t.Parallel()
	conn := pgtest.EmptyDatabase(t).Connect(t)
	q := eventsdb.New(pgsession.Statements(conn))
	succeed := func(ctx context.Context) error {
		pid, err := q.BackendPID(ctx)
		if err == nil && uint32(pid) != conn.PgConn().PID() {
			t.Errorf("the result is %d", pid)
		}
		return err
	}
	failToParse := batch.Into(new(eventsdb.SchemaFactsRow), q.SchemaFacts)
	failToRun := func(ctx context.Context) error { return q.RequireSession(ctx, 0) }
	ignoring := func(step batch.Step) batch.Step {
		return func(ctx context.Context) error {
			if step(ctx) == nil {
				t.Error("a statement did not fail")
			}
			return nil
		}
	}
	refuse := func(context.Context) error { return errors.New("refused") }
	leaves := []batch.Step{succeed, succeed, succeed, ignoring(failToParse), ignoring(failToRun), failToParse, failToRun, refuse}

	// draw returns a tree of steps, and the same tree without batches.
	var draw func(t *rapid.T, depth int) (batched, ordered batch.Step)
	draw = func(t *rapid.T, depth int) (batched, ordered batch.Step) {
		if depth == 0 {
			leaf := batch.Named(fmt.Sprint(rapid.Int().Draw(t, "name")), leaves[rapid.IntRange(0, len(leaves)-1).Draw(t, "leaf")])
			return leaf, leaf
		}
		run := inOrder
		if depth%2 == 0 {
			run = batch.Do
		}
		var ofBatched, ofOrdered []batch.Step
		for range rapid.IntRange(0, 3).Draw(t, "steps") {
			batched, ordered = draw(t, depth-1)
			ofBatched = append(ofBatched, batched)
			ofOrdered = append(ofOrdered, ordered)
		}
		return func(ctx context.Context) error { return run(ctx, ofBatched...) },
			func(ctx context.Context) error { return inOrder(ctx, ofOrdered...) }
	}
	rapid.Check(t, func(t *rapid.T) {
		batched, ordered := draw(t, 4)
		want := ordered(t.Context())
		got := batched(t.Context())
		if fmt.Sprint(got) != fmt.Sprint(want) || conn.PgConn().TxStatus() != 'I' {
			t.Fatalf("got %v, want %v; the session's status is %c", got, want, conn.PgConn().TxStatus())
		}
	})
}

func TestStepsShareRoundTrips(t *testing.T) {
	t.Parallel()
	address, meter := pgtest.EmptyDatabase(t).Metered(t)
	conn, err := pgx.Connect(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	one := batch.Into(new(int32), eventsdb.New(pgsession.Statements(conn)).BackendPID)
	nested := func(ctx context.Context) error { return batch.Do(ctx, one, one) }
	two := func(ctx context.Context) error { return inOrder(ctx, nested, one) }

	meter.Reset()
	err = batch.Do(t.Context(), one, two, nested, two)
	if got := meter.Read(); err != nil || got.Total().RoundTrips != 2 || got.Statements["BackendPID"].Runs != 9 {
		t.Errorf("want nine statements in the two round trips of the longest step, got %v and\n%s", err, got)
	}
}

// The earlier step learns only that the transaction is aborted, which would help no operator.
func TestCauseOfAnAbortedTransactionIsReported(t *testing.T) {
	t.Parallel()
	q := eventsdb.New(pgsession.LazySnapshot(pgtest.EmptyDatabase(t).Connect(t)))
	one := batch.Into(new(int32), q.BackendPID)
	two := func(ctx context.Context) error { return inOrder(ctx, one, one) }
	failing := batch.Into(new(eventsdb.SchemaFactsRow), q.SchemaFacts)
	err := batch.Do(t.Context(), two, func(ctx context.Context) error { return batch.Do(ctx, two, failing) })
	if errtext.SQLState(err) != errtext.UndefinedTable {
		t.Errorf("got %v, want the error about the missing table", err)
	}
}

func TestRoundTripsOfASnapshotSeeTheSameRows(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	db.Exec(t, "CREATE TABLE numbers (n int)")
	snapshot := pgsession.LazySnapshot(db.Connect(t))
	for range 2 {
		var count int
		err := snapshot.QueryRow(t.Context(), "SELECT count(*) FROM numbers").Scan(&count)
		if err != nil || count != 0 {
			t.Fatalf("got %d rows and %v, want none, as in the first round trip", count, err)
		}
		db.Exec(t, "INSERT INTO numbers VALUES (1)")
	}
}
