package checkpoint

import (
	"context"
	"fmt"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const sequence = "events.outbox_id_seq"

// session counts the statements of q, and calls before ahead of each that returns rows.
type session struct {
	eventsdb.DBTX
	t          rapid.TB
	conn       *pgx.Conn
	q          *eventsdb.Queries
	statements int
	before     func(sql string)
}

func newSession(t *testing.T) *session {
	conn := pgtest.Database(t).Connect(t)
	s := &session{DBTX: pgsession.FreshPlans(conn), t: t, conn: conn, before: func(string) {}}
	s.q = eventsdb.New(s)
	s.run("ALTER TABLE events.outbox SET (autovacuum_enabled = off)")
	return s
}

func (s *session) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	s.statements++
	s.before(sql)
	return s.DBTX.Query(ctx, sql, args...)
}

func (s *session) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	s.statements++
	s.before(sql)
	return s.DBTX.QueryRow(ctx, sql, args...)
}

func (s *session) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *session) run(sql string, args ...any) {
	s.t.Helper()
	_, err := s.conn.Exec(context.Background(), sql, args...)
	s.check(err)
}

func (s *session) stored(name string) (ids string) {
	s.check(s.conn.QueryRow(context.Background(), "SELECT events.outbox_checkpoint($1)::text", name).Scan(&ids))
	return ids
}

func (s *session) publish(events int) {
	s.run(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', md5('')::uuid, 'Placed', '{}' FROM generate_series(1, $1)`, events)
}

// subscribe replaces all subscribers with n new ones, which have marked the first 100 blocks.
func (s *session) subscribe(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(i))
	}
	s.run("DELETE FROM events.outbox_subscriber")
	s.run(`INSERT INTO events.outbox_subscriber (name, group_name, since, claims)
		SELECT name, 'shop', clock_timestamp(), false FROM unnest($1::text[]) name`, names)
	s.run("INSERT INTO events.outbox_mark SELECT unnest($1::text[]), b, ~0::bit(1024) FROM generate_series(0, 99) b", names)
	return names
}

func (s *session) round(a *Advancer, names []string) {
	s.t.Helper()
	a.Horizon.Sequence = sequence
	_, err := a.Round(context.Background(), s.q, names)
	s.check(err)
}

// Each subscriber has a twin with the same marks, whose checkpoint events.outbox_advance computes.
func TestSharedScanEqualsSeparateScans(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newSession(t)
	s.run("SELECT setval($1, $2)", sequence, int64(math.MaxInt64))
	places := []int64{-1025, -1, 1, 2, 9, 1023, 1024, 1025, 5000, 1 << 40, math.MaxInt64 - 1, math.MaxInt64}
	names := []string{"a", "b", "c"}
	// The advancer remembers the checkpoints, and must notice what others do to them.
	changes := []string{"swept = 1", "unread = unread + '{[1,10]}'", "unread = '{(,)}', anchor_id = NULL, anchor_at = NULL", "since = '2023-01-01'"}
	rapid.Check(t, func(r *rapid.T) {
		s.t = r
		s.run("BEGIN")
		defer s.run("ROLLBACK")
		for _, id := range places {
			state := rapid.SampledFrom([]string{"pending", "missing", "dead", "2019-01-01", "2020-01-01", "2022-01-01"}).Draw(r, fmt.Sprint(id))
			s.run(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at, next_retry_at, retry_count)
				SELECT $1, 'order', gen_random_uuid(), 'Placed', '{}', substring($2::text, '^2.*')::timestamptz,
				       CASE $2 WHEN 'dead' THEN 'infinity'::timestamptz END, 10 WHERE $2 <> 'missing'`, id, state)
		}
		for _, name := range names {
			since := rapid.SampledFrom([]string{"-infinity", "2020-01-01", "2021-01-01"}).Draw(r, "since")
			s.run(`INSERT INTO events.outbox_subscriber (name, group_name, since, claims)
				SELECT unnest(ARRAY[$1, $1 || '2']), 'shop', $2::text::timestamptz, false`, name, since)
		}
		a := Advancer{Horizon: Horizon{Sequence: sequence}}
		for _, begins := range []bool{rapid.Bool().Draw(r, "begins"), false} {
			s.run("UPDATE events.outbox_subscriber SET " + rapid.SampledFrom(changes).Draw(r, "change") + " WHERE name LIKE 'a%'")
			_, err := a.Horizon.Await(ctx, s.q, 0)
			s.check(err)
			for _, name := range names {
				s.run(`INSERT INTO events.outbox_mark AS m
					SELECT name, id >> 10, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1))
					FROM unnest(ARRAY[$1, $1 || '2']) name, unnest($2::bigint[]) id GROUP BY 1, 2
					ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`,
					name, rapid.SliceOf(rapid.SampledFrom(places)).Draw(r, "marks"))
				s.run("SELECT events.outbox_advance($1, $2, $3, $4, $5)", name+"2", BeforeAll+1, int64(math.MaxInt64), begins, sliceRows)
			}
			if begins {
				s.check(Begin(ctx, s.q, &a.Horizon, names, sliceRows))
			} else {
				s.round(&a, names)
			}
			for _, name := range names {
				if got, want := s.stored(name), s.stored(name+"2"); got != want {
					r.Fatalf("%s has the checkpoint %s, want %s, as from a scan of its own", name, got, want)
				}
			}
		}
	})
}

func TestCostDoesNotGrowWithSubscribers(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.publish(10_000)
	rowsRead := func() (n int) {
		s.check(s.conn.QueryRow(t.Context(), `SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE oid = 'events.outbox'::regclass
				OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = 'events.outbox'::regclass)`).Scan(&n))
		return n
	}
	cost := func(subscribers int) (statements, rows int) {
		s.run("BEGIN")
		defer s.run("ROLLBACK")
		names := s.subscribe(subscribers)
		// All have a backlog in block 8, in which each has handled a different event.
		s.run("UPDATE events.outbox_mark SET bits = set_bit(0::bit(1024), 1 + subscriber::int, 1) WHERE block = 8")
		s.statements = 0
		before := rowsRead()
		s.round(&Advancer{}, names)
		s.round(&Advancer{}, names)
		discarded, err := Check(t.Context(), s.q, sequence, names, 5000)
		if err != nil || discarded {
			t.Fatalf("Check returned %t and %v for right checkpoints", discarded, err)
		}
		return s.statements, rowsRead() - before
	}
	wantStatements, wantRows := cost(2)
	statements, rows := cost(200)
	if statements > wantStatements || rows > wantRows {
		t.Errorf("200 subscribers took %d statements and %d rows, want the %d and %d of two", statements, rows, wantStatements, wantRows)
	}
}

func TestBacklogHoldsBackNoOtherCheckpoint(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.publish(45_000)
	names := s.subscribe(2)
	s.run("DELETE FROM events.outbox_mark WHERE subscriber = '0'")
	s.run("UPDATE events.outbox_mark SET bits = set_bit(bits, 0, 0) WHERE block IN (1, 25, 43)")
	var a Advancer
	s.round(&a, names)
	s.run("UPDATE events.outbox_mark SET bits = ~0::bit(1024) WHERE block = 43")
	s.round(&a, names)
	for name, want := range map[string]string{"0": "{[1,)}", "1": "{[1024,1025),[25600,25601),[45001,)}"} {
		if got := s.stored(name); got != want {
			t.Errorf("%s has the checkpoint %s, want only its own unmarked events, %s", name, got, want)
		}
	}
	if got := a.resumeAfter["0"]; got == 0 || got > sliceRows {
		t.Errorf("the backlog was rescanned up to %d, want one slice", got)
	}
}

func TestChangeDuringAScanIsKept(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{
		"SELECT": "{[21,)}",
		"UPDATE events.outbox_subscriber SET unread = unread + '{[3,4)}'": "{[3,4),[11,)}",
		"UPDATE events.outbox_subscriber SET since = '-infinity'":         "{[11,)}",
		"UPDATE events.outbox SET occurred_at = 'epoch' WHERE id = 10":    "{(,)}",
	} {
		s := newSession(t)
		names := s.subscribe(2)
		s.publish(10)
		s.round(&Advancer{}, names)
		s.publish(10)
		s.before = func(sql string) {
			if sql == eventsdb.SaveCheckpoints {
				s.run(change)
			}
		}
		s.round(&Advancer{}, names)
		if got := s.stored("1"); got != want {
			t.Errorf("after %s, the checkpoint is %s, want %s", change, got, want)
		}
	}
}

// Brief runs must find a fault that concerns only one subscriber, wherever it is.
func TestCheckFindsAnyWrongCheckpoint(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.publish(4000)
	s.run("UPDATE events.outbox SET published_at = 'tomorrow' WHERE id <> 3000")
	const unmark = "UPDATE events.outbox_mark SET bits = set_bit(bits, %d & 1023, 0) WHERE block = %[1]d >> 10 AND subscriber = '1'"
	for _, c := range []struct {
		fault  string
		checks int
	}{{fmt.Sprintf(unmark, 3000), 1}, {fmt.Sprintf(unmark, 4000), 4}, {"SELECT setval('events.outbox_id_seq', 5)", 1}} {
		names := s.subscribe(3)
		s.round(&Advancer{}, names)
		s.run(c.fault)
		for i := 1; i <= c.checks; i++ {
			discarded, err := Check(t.Context(), s.q, sequence, names, 10)
			if want := i == c.checks; err != nil || discarded != want {
				t.Errorf("after %s, check %d returned %t and %v, want %t at one block per check", c.fault, i, discarded, err, want)
			}
		}
	}
}
