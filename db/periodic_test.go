package db_test

import (
	"context"
	"fmt"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgjson"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// periodicQueries maps names to the statements that a worker repeats.
type periodicQueries map[string]func(*eventsdb.Queries) error

// requireCheap fails if a query reads more pages than a few index lookups need.
func (queries periodicQueries) requireCheap(t *testing.T, session *explainer, situation string) {
	t.Helper()
	const maxPages = 150
	for name, query := range queries {
		session.explain(t, query) // The first call also reads the catalogues.
		if p := session.explain(t, query); p.buffers() > maxPages {
			t.Errorf("%s: %s read %d pages, want at most %d\n%s", situation, name, p.buffers(), maxPages, p)
		}
	}
}

// outboxWithDeadLetters has three dead letters, and the subscriber "mail".
func outboxWithDeadLetters(t *testing.T) (*pgtest.DB, *pgx.Conn) {
	d := pgtest.Database(t)
	conn := d.Connect(t)
	exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)",
		"INSERT INTO events.outbox_subscriber (name, types, since) VALUES ('mail', '{*}', '-infinity')",
		"INSERT INTO events.outbox_mark SELECT 'mail', i, ~0::bit(1024) FROM generate_series(0, 80) i")
	for i := range 3 {
		exec(t, conn, owes("mail", add(t, conn, byte(i), isPending), isDead))
	}
	return d, conn
}

// deliverBacklog inserts and publishes n events, advances the checkpoint, and returns the last id.
func deliverBacklog(t *testing.T, conn *pgx.Conn, n int) (last int64) {
	exec(t, conn, fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', md5((i / 100)::text)::uuid, 'Placed', '{"data": 1}' FROM generate_series(1, %d) i`, n),
		"UPDATE events.outbox SET published_at = now() WHERE published_at IS NULL AND next_retry_at IS NULL",
		"SELECT events.outbox_advance('mail', -9223372036854775806, 1000000, false, 1000000)")
	if err := conn.QueryRow(t.Context(), "SELECT max(id) FROM events.outbox").Scan(&last); err != nil {
		t.Fatal(err)
	}
	return last
}

// loopQueries are the periodic queries of the fetch loop, with its cursor at the id last.
func loopQueries(ctx context.Context, last int64) periodicQueries {
	return periodicQueries{
		"ReaderStates": func(q *eventsdb.Queries) error {
			return ignored(q.ReaderStates(ctx, eventsdb.ReaderStatesParams{Names: []string{"mail"}}))
		},
		"Sweep": func(q *eventsdb.Queries) error {
			return ignored(q.Sweep(ctx, eventsdb.SweepParams{KnownIds: "{}", Subscriber: "mail", UpTo: last, Most: 1000, HoldBack: true}))
		},
		"UnmarkedSpans": func(q *eventsdb.Queries) error {
			return ignored(q.UnmarkedSpans(ctx, eventsdb.UnmarkedSpansParams{Subscribers: []string{"mail"}, FromIds: []int64{4}, Most: 2000}))
		},
		"AnyNew": func(q *eventsdb.Queries) error {
			return ignored(q.AnyNew(ctx, last))
		},
		"DueScanned": func(q *eventsdb.Queries) error {
			return ignored(q.DueScanned(ctx, eventsdb.DueScannedParams{Names: []string{"mail"}}))
		},
		"FetchNew": func(q *eventsdb.Queries) error {
			return ignored(q.FetchNew(ctx, eventsdb.FetchNewParams{Cursor: last, PageSize: 100}))
		},
		"FetchDue": func(q *eventsdb.Queries) error {
			start := pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
			return ignored(q.FetchDue(ctx, eventsdb.FetchDueParams{Subscriber: "mail", KnownIds: "{}", AfterTime: start, PageSize: 100}))
		},
	}
}

// After a backlog and a vacuum, outbox_unpublished_idx has many pages and only the dead letters.
// The planner is then tempted to read all events through outbox_pkey.
func TestPeriodicPlansAfterABacklog(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	d, conn := outboxWithDeadLetters(t)
	for _, backlog := range []int{5_000, 15_000, 20_000} {
		last := deliverBacklog(t, conn, backlog)
		exec(t, conn, "VACUUM ANALYZE events.outbox")
		situation := fmt.Sprintf("%d events", last)
		loopQueries(ctx, last).requireCheap(t, ownerSession(t, d), situation)

		pool := poolSession(t, d, "force_custom_plan")
		periodicQueries{
			"CheckCheckpoint": func(q *eventsdb.Queries) error {
				return ignored(q.CheckCheckpoint(ctx, eventsdb.CheckCheckpointParams{Subscriber: "mail", Sequence: sequence, Most: 200}))
			},
			"NextToStamp": func(q *eventsdb.Queries) error {
				return ignored(q.NextToStamp(ctx, eventsdb.NextToStampParams{FromID: math.MinInt64 + 1, PageSize: 10_000}))
			},
			"FinishedBlocks": func(q *eventsdb.Queries) error {
				return ignored(q.FinishedBlocks(ctx, eventsdb.FinishedBlocksParams{PageSize: 10_000, MostBlocks: 100}))
			},
			"Stamp": func(q *eventsdb.Queries) error {
				return ignored(q.Stamp(ctx, eventsdb.StampParams{FromID: 1024, ToID: 2047}))
			},
			"Publishers": func(q *eventsdb.Queries) error { return ignored(q.Publishers(ctx, sequence)) },
			"Anchors":    func(q *eventsdb.Queries) error { return ignored(q.Anchors(ctx, []string{"mail"})) },
			"MoveDue":    func(q *eventsdb.Queries) error { return ignored(q.MoveDue(ctx, eventsdb.MoveDueParams{Most: 1000})) },
		}.requireCheap(t, pool, situation)

		pool.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }
		periodicQueries{
			"LookOldest": func(q *eventsdb.Queries) error {
				return match("unpublished", func(*eventsdb.LookOldestParams) {})(ctx, q, 0)
			},
		}.requireCheap(t, pool, situation)
	}
}

// The planner prefers to read a small table whole. It must not do that for each waiting event.
func TestFinishedBlocksBesideFewRetries(t *testing.T) {
	t.Parallel()
	const waiting = 3000
	d := pgtest.Database(t)
	d.Exec(t, "SELECT events.publish('order', g, 'Paid', '{}') FROM generate_series(1, $1::int) g", waiting)
	d.Exec(t, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, 'mail', aggregate_type, aggregate_id, false FROM events.outbox WHERE id % 75 = 0;
		ANALYZE events.outbox_owed`)
	p := poolSession(t, d, "force_custom_plan").explain(t, func(q *eventsdb.Queries) error {
		return ignored(q.FinishedBlocks(t.Context(), eventsdb.FinishedBlocksParams{PageSize: 10_000, MostBlocks: 100}))
	})
	// Finding an event in its index takes two pages.
	if p.buffers() >= 3*waiting {
		t.Errorf("read %d pages for %d events\n%s", p.buffers(), waiting, p)
	}
}

// An old snapshot keeps the index entries of delivered events alive. The fetch loop must not visit
// them, because new events wait for its statements.
func TestLoopIgnoresOldRowVersions(t *testing.T) {
	t.Parallel()
	d, conn := outboxWithDeadLetters(t)
	exec(t, d.Connect(t), "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	last := deliverBacklog(t, conn, 15_000)
	loopQueries(t.Context(), last).requireCheap(t, ownerSession(t, d), "behind an old snapshot")
}

// decoded reads a result that is JSON.
func decoded[T any](t *testing.T, rows ...[]byte) (result T) {
	t.Helper()
	if err := pgjson.Update(&result, rows...); err != nil {
		t.Fatal(err)
	}
	return result
}

func TestActivePeers(t *testing.T) {
	t.Parallel()
	type news struct {
		Group struct {
			ActivePeers int64 `json:"active_peers"`
		}
	}
	d, conn := outboxWithDeadLetters(t)
	peer := d.Connect(t)
	p := eventsdb.ReaderStatesParams{Names: []string{"mail"}, Peers: []int32{int32(peer.PgConn().PID()), math.MaxInt32}}
	for _, step := range []struct {
		name       string
		statements []string
		want       int64
	}{
		{"an owner", []string{"SET application_name = '" + pgnames.OwnerApplication + "'"}, 1},
		{"a frozen owner", nil, 0},
		{"a thawed owner", []string{"SELECT 1"}, 1},
		{"a session that a pooler has reset", []string{"RESET ALL"}, 0},
	} {
		pgtest.Eventually(t, func() error {
			exec(t, peer, step.statements...)
			states := decoded[news](t, must(eventsdb.New(conn).ReaderStates(t.Context(), p))(t)...)
			if states.Group.ActivePeers != step.want {
				return fmt.Errorf("%s: %d peers are active, want %d", step.name, states.Group.ActivePeers, step.want)
			}
			return nil
		})
	}
}

// A restore loads the events before it builds their key, and must wait for running statements.
func TestReaderStatesWithoutAKey(t *testing.T) {
	t.Parallel()
	_, conn := outboxWithDeadLetters(t)
	deliverBacklog(t, conn, 10)
	exec(t, conn, "ALTER TABLE events.outbox DROP CONSTRAINT outbox_pkey CASCADE")
	scans := tableScans(t, conn, func(q *eventsdb.Queries) error {
		return ignored(q.ReaderStates(t.Context(), eventsdb.ReaderStatesParams{Names: []string{"mail"}}))
	})
	if scans > 2 {
		t.Errorf("the table was scanned %d times, want once for the checkpoint and once for later events", scans)
	}
}

// tableScans returns how often a query reads all of events.outbox.
func tableScans(t *testing.T, conn *pgx.Conn, query func(*eventsdb.Queries) error) int64 {
	t.Helper()
	const count = "SELECT pg_stat_get_xact_numscans('events.outbox'::regclass)"
	exec(t, conn, "BEGIN")
	defer exec(t, conn, "ROLLBACK")
	before := value[int64](t, conn, count)
	if err := query(eventsdb.New(conn)); err != nil {
		t.Fatal(err)
	}
	return value[int64](t, conn, count) - before
}

// TestKeptPlansAfterABurst shows which periodic statements of the pool can keep the plan that was
// made for a small table, and why NextToStamp cannot.
func TestKeptPlansAfterABurst(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	_, conn := outboxWithDeadLetters(t)
	deliverBacklog(t, conn, 10)
	exec(t, conn, "ANALYZE events.outbox")
	queries := periodicQueries{
		"MoveDue": func(q *eventsdb.Queries) error { return ignored(q.MoveDue(ctx, eventsdb.MoveDueParams{Most: 1000})) },
		"CheckCheckpoint": func(q *eventsdb.Queries) error {
			return ignored(q.CheckCheckpoint(ctx, eventsdb.CheckCheckpointParams{Subscriber: "mail", Sequence: sequence, IgnorePending: true, Most: 200}))
		},
		"NextToStamp": func(q *eventsdb.Queries) error {
			return ignored(q.NextToStamp(ctx, eventsdb.NextToStampParams{PageSize: 3}))
		},
	}
	for name, query := range queries {
		for range 10 {
			tableScans(t, conn, query)
		}
		if name != "NextToStamp" && !value[bool](t, conn, "SELECT generic_plans > 0 FROM pg_prepared_statements WHERE split_part(statement, ' ', 3) = $1", name) {
			t.Errorf("the server keeps no plan for %s", name)
		}
	}
	exec(t, conn, "SET plan_cache_mode = force_generic_plan")
	deliverBacklog(t, conn, 5000)
	exec(t, conn, "DELETE FROM events.outbox WHERE id = 4000", // The sweep must find something.
		"INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (4000, 'order', gen_random_uuid(), 'Placed', '{}')",
		"DELETE FROM events.outbox_mark WHERE block = 3")
	for name, query := range queries {
		if scans := tableScans(t, conn, query); (scans > 0) != (name == "NextToStamp") {
			t.Errorf("with its old plan, %s scans the table %d times", name, scans)
		}
	}
}

// TestHeldByOther covers each kind of session that can keep a worker from closing the gate.
func TestHeldByOther(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	other := d.Connect(t)
	waiter := eventsdb.New(d.Connect(t))
	p := eventsdb.CloseGateParams{Attempts: 1, ClosedKey: pgnames.GateClosedLock}
	check := func(holder string, want eventsdb.CloseGateRow) {
		if got := must(waiter.CloseGate(t.Context(), p))(t); got != want {
			t.Errorf("behind %s: %+v", holder, got)
		}
	}

	must(eventsdb.New(other).CloseGate(t.Context(), p))(t)
	check("a worker", eventsdb.CloseGateRow{HeldByOther: true})
	err := eventsdb.New(other).OpenGate(t.Context(), eventsdb.OpenGateParams{LockKey: pgnames.GateLock, ClosedKey: p.ClosedKey})
	if err != nil {
		t.Fatal(err)
	}
	exec(t, other, "BEGIN", "SET CONSTRAINTS ALL IMMEDIATE", "SELECT events.publish('order', 1, 'Placed', '{}')")
	check("a silent publisher", eventsdb.CloseGateRow{})
	exec(t, other, "COMMIT")
	check("nobody", eventsdb.CloseGateRow{Closed: true})
}
