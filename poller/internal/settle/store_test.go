package settle

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestOnlyAServicesHookMayIdleForLonger(t *testing.T) {
	t.Parallel()
	plain := Target{}
	hooked := Target{OnPublished: func(context.Context, pgx.Tx, []int64) error { return nil }}
	if plain.transactionKind(t.Context()) != pgsession.Marking {
		t.Error("a write without a hook has the long idle timeout")
	}
	if hooked.transactionKind(pgsession.WithOwnCallbacks(t.Context())) != pgsession.Marking {
		t.Error("a built-in hook has the long idle timeout")
	}
	if hooked.transactionKind(t.Context()) != pgsession.MarkingWithHook {
		t.Error("a service's hook has the short idle timeout")
	}
}

// mixedBatch returns a success, a retry, a dead letter, and the success of an owed event.
func (f *fixture) mixedBatch() []queue.Outcome {
	batch := f.insert(1, 2, 3, 4)
	batch[1].Result = retryLater
	batch[2].Result = giveUp
	f.owe(batch[3].Row)
	return batch
}

func TestStore(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("each outcome is stored once, however often its write fails or is repeated", func(t *testing.T, f *fixture) {
		batch := f.mixedBatch()
		var done []queue.Settlement
		f.FailEach(t, func() (err error) {
			f.observed = nil
			done, err = f.store.Settle(t.Context(), batch)
			expect.Items(t, "observed writes", f.observed, Written{Retried: 1, Dead: 1, Err: err})
			return err
		})
		expect.Items(t, "settlements", flagsOf(done), "1", "2 scheduled", "3 dead", "4")
		expect.Items(t, "repeated settlements", flagsOf(f.settle(batch)[:2]), "1", "2 unapplied")
		expect.Items(t, "failures", f.failures(), "2 waits after 1: later", "3 is dead after 10: never")
		expect.Items(t, "events with a bit", f.marked(), 1, 2, 3, 4)
	})
	run("successes take one query", func(t *testing.T, f *fixture) {
		f.settle(f.insert(-1, 1, 2, idrange.BlockSize-1, idrange.BlockSize, math.MaxInt64))
		expect.Equal(t, "queries", len(f.queries), 1)
		expect.Items(t, "marked events", f.marked(), -1, 1, 2, idrange.BlockSize-1, idrange.BlockSize, math.MaxInt64)
	})
	run("a batch is dropped if any event's registration has ended", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2)
		batch[1].Row.Origin.Registration--
		for _, result := range []*dispatch.Outcome{queue.Delivered, retryLater} {
			batch[1].Result = result
			expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1 fenced unapplied", "2 fenced unapplied")
		}
		expect.Items(t, "marked events", f.marked())
		expect.Items(t, "failures", f.failures())
	})
	run("a write is repeated after a changed plan, and escaped after an encoding error", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2)
		for i, code := range []string{cachedPlanChanged, errtext.UntranslatableCharacter} {
			batch[i].Result = &dispatch.Outcome{Kind: dispatch.Retry, Error: "5 €"}
			f.failNext(&pgconn.PgError{Code: code})
			f.settle(batch[i : i+1])
		}
		expect.Items(t, "failures", f.failures(), "1 waits after 1: 5 €", `2 waits after 1: 5 \u20ac`)
	})
	run("only a server that has become read-only resets the pool", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2)
		for cause, want := range map[error]int{errUnavailable: 0, errReadOnly: 1} {
			pool := &resetCounter{Pool: f.pool}
			f.store.Pool = pool
			f.failNext(cause)
			_, err := f.store.Settle(t.Context(), batch)
			wantError(t, err, cause)
			wantText(t, "error", fmt.Sprint(err), "settle 2 events")
			expect.Equal(t, "resets after "+cause.Error(), pool.resets, want)
		}
	})
}

var errReadOnly = &pgconn.PgError{Code: errtext.ReadOnlyTransaction}

type resetCounter struct {
	pgsession.Pool
	resets int
}

func (p *resetCounter) Reset() { p.resets++ }

// audit returns a hook that copies ids to the new table audited, and then rejects the given events.
func (f *fixture) audit(rejected ...int64) func(context.Context, pgx.Tx, []int64) error {
	f.exec("CREATE TABLE IF NOT EXISTS audited (id bigint); DELETE FROM audited")
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		if len(ids) == 0 {
			f.t.Error("the hook got no ids, want no call")
		}
		_, err := tx.Exec(ctx, "INSERT INTO audited SELECT unnest($1::bigint[])", ids)
		if slices.ContainsFunc(ids, func(id int64) bool { return slices.Contains(rejected, id) }) {
			return errRejected
		}
		return err
	}
}

func (f *fixture) audited() []int64 { return selectAll[int64](f, "SELECT id FROM audited ORDER BY id") }

func TestCommitWaitsForFsyncOnlyIfItMust(t *testing.T) {
	t.Parallel()
	scenarios(t, namedGroup)("with a failure, or if Durable is set", func(t *testing.T, f *fixture) {
		f.exec(`SET synchronous_commit = on; -- The pool has opened only this connection.
			CREATE TABLE commits (setting text);
			CREATE FUNCTION note_setting() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				DELETE FROM public.commits;
				INSERT INTO public.commits VALUES (current_setting('synchronous_commit'));
				RETURN NULL;
			END $$;
			CREATE CONSTRAINT TRIGGER note_setting AFTER INSERT OR UPDATE ON events.outbox_mark
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note_setting()`)
		settingOf := func(batch []queue.Outcome) []string {
			f.settle(batch)
			return selectAll[string](f, "SELECT setting FROM commits")
		}
		expect.Items(t, "synchronous_commit with failures", settingOf(f.mixedBatch()), "on")
		expect.Items(t, "synchronous_commit of a success", settingOf(f.insert(5)), "off")
		f.store.Durable = true
		expect.Items(t, "synchronous_commit of a durable success", settingOf(f.insert(6)), "on")
	})
}
