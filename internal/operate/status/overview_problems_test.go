package status_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/history"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// addEvents inserts n events, spread over 40 aggregates. publishedAt is an SQL expression.
func addEvents(t *testing.T, db *pgtest.DB, n int, publishedAt string) {
	t.Helper()
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', lpad(to_hex(i % 40), 32, '0')::uuid, 'Placed', '{}', `+publishedAt+` FROM generate_series(1, $1) i`, n)
}

// fakeWorker opens a session that holds a worker's advisory locks, but delivers nothing. program is
// the checksum of its configuration. With 0 partitions, it looks like a standby.
func fakeWorker(t *testing.T, db *pgtest.DB, group int16, program, partitions int) {
	t.Helper()
	keys := pgnames.KeysOf(group)
	_, err := db.Connect(t).Exec(t.Context(), fmt.Sprintf(`SET application_name = 'outbox/owner (discard)';
		SELECT pg_advisory_lock_shared(%d, %d); SELECT pg_advisory_lock_shared(%d, 0), pg_advisory_lock(%d, p - 1) FROM generate_series(1, %d) p`,
		keys.Program, program, keys.Owner, keys.Partition, partitions))
	if err != nil {
		t.Fatal(err)
	}
}

// Each case starts with ten events, all of which bill/invoice has handled, and expects at most one
// problem.
func TestStoppages(t *testing.T) {
	t.Parallel()
	const old = "UPDATE events.outbox SET occurred_at = now() - interval '5 min';"
	for name, tt := range map[string]struct {
		other      string // a second subscriber, which has handled nothing
		sql        string
		standby    int // a standby's checksum, or 0 for no standby; the active worker has 1
		partitions int // the number of partitions without a worker
		kind       status.ProblemKind
		holds      int64
		says       []string
	}{
		"all is well":            {standby: 1},
		"an event is on its way": {other: "bill/mail"},
		"a group is down": {
			other: "ship/label",
			kind:  status.ProblemDown,
			holds: 10,
			says:  []string{"no published_at", "archive", "Start its program again", "outbox group forget ship"},
		},
		"the unnamed group was left": {
			other: "invoice",
			kind:  status.ProblemDown,
			holds: 10,
			says:  []string{"permanently gone", "outbox group forget ''"},
		},
		"a program differs": {standby: 2, kind: status.ProblemDiffering, says: []string{"group bill", "a new group"}},
		"a subscriber is missing": {
			other: "bill/mail",
			sql:   "UPDATE events.outbox_subscriber SET missing_since = now() WHERE name = 'bill/mail'",
			kind:  status.ProblemMissing,
			holds: 10,
			says:  []string{"outbox subscriber forget bill/mail", "Start its program again"},
		},
		"a first start": {
			other: "bill/mail",
			sql:   old + "UPDATE events.outbox_subscriber SET since = now(), walked = 4 WHERE name = 'bill/mail'",
			kind:  status.ProblemStarting,
			holds: 10,
			says:  []string{"40 %"},
		},
		"published events do not arrive": {
			other: "bill/mail",
			sql:   old + "UPDATE events.outbox SET published_at = now()",
			kind:  status.ProblemSlow,
			holds: 10,
			says:  []string{"bill/mail", "Event 1 has waited for 5 min"},
		},
		"old events were just replayed": {sql: old + "INSERT INTO events.outbox_owed SELECT id, 'bill/invoice', aggregate_type, aggregate_id, true FROM events.outbox"},
		"nobody sets published_at": {
			sql:  old,
			kind: status.ProblemSlow,
			says: []string{"10 events not marked as published"},
		},
		"partitions have no replica": {
			partitions: 27,
			kind:       status.ProblemStuck,
			says:       []string{"No replica serves 27 partitions of group bill", "pg_terminate_backend"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			fixture.AddSubscribers(t, db, strings.Fields("bill/invoice "+tt.other)...)
			addEvents(t, db, 10, "NULL")
			fixture.SetBits(t, db, "bill/invoice", "true")
			db.Exec(t, tt.sql)
			fakeWorker(t, db, 1, 1, pgnames.Partitions-tt.partitions)
			if tt.standby != 0 {
				fakeWorker(t, db, 1, tt.standby, 0)
			}
			if tt.partitions > 0 {
				fixture.WaitUntil(t, "the replica had time to join", func() bool { return fixture.ReadOverview(t, db).Verdict != status.Well })
			}

			o := fixture.ReadOverview(t, db)
			if tt.kind == "" && o.Headline == "Healthy" {
				return
			}
			if o.Verdict != status.Warn || len(o.Problems) != 1 || o.Problems[0].Kind != tt.kind ||
				o.Problems[0].Holds != tt.holds {
				t.Fatalf("%s: %+v", o.Headline, o.Problems)
			}
			for _, want := range tt.says {
				if text := fmt.Sprint(o.Problems[0]); !strings.Contains(text, want) {
					t.Errorf("no %q in %s", want, text)
				}
			}
		})
	}
}

// An open circuit breaker blocks all undelivered events of its subscriber, including those that
// were already attempted. Newer statistics from another group must not hide the problem.
func TestAwayHoldsUpAll(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.AddSubscribers(t, db, "a", "b")
	addEvents(t, db, 300, "NULL")
	fixture.SetBits(t, db, "a", "true")
	fixture.SetBits(t, db, "b", "id <= 23")
	db.Exec(t, "INSERT INTO events.outbox_owed SELECT id, 'b', aggregate_type, aggregate_id, false, 0, 'refused' FROM events.outbox WHERE id <= 23")
	away, _ := json.Marshal(history.Minute{Away: map[string]history.Away{"b": {Since: time.Now()}}})
	other, _ := json.Marshal(history.Minute{Away: map[string]history.Away{"ship/label": {Since: time.Now()}}})
	// Repeat the check, because the minute can change between the insert and the read.
	fixture.WaitUntil(t, "b is reported as unavailable", func() bool {
		db.Exec(t, `INSERT INTO events.outbox_minute VALUES (date_trunc('minute', now()) - interval '1 min', gen_random_uuid(), $1),
			(date_trunc('minute', now()), gen_random_uuid(), $2)`, string(away), string(other))
		p := fixture.ReadOverview(t, db).Problems
		return len(p) == 1 && p[0].Kind == status.ProblemAway && p[0].Holds == 300 && strings.HasPrefix(p[0].Text, "Its circuit breaker has been open")
	})
}

// Events wait for a subscriber that has left the unnamed group, such as the old name of a sink. It
// does not share the failures of the remaining subscriber.
func TestMissingSubscriberOfTheUnnamedGroup(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.AddSubscribers(t, db, "new", "old")
	addEvents(t, db, 5000, "now() - interval '1 h'")
	db.Exec(t, "UPDATE events.outbox_subscriber SET since = now(), missing_since = CASE name WHEN 'old' THEN now() END")
	dead := fixture.AddEvent(t, db, 1, fixture.IsPending)
	db.Exec(t, "INSERT INTO events.outbox_owed SELECT id, 'new', aggregate_type, aggregate_id, false, "+fixture.OwedDead+" FROM events.outbox WHERE id = $1", dead)
	handled := fixture.AddEvent(t, db, 1, fixture.IsPending)
	fixture.SetBits(t, db, "new", "id >= $2", dead)

	want := []states.Part{{Event: dead, Subscriber: "new"}}
	if got := fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead, Subscriber: "new"}); !slices.Equal(got, want) {
		t.Errorf("dead letters: %v", got)
	}
	got, err := inspect.Choose(t.Context(), db.Pool, []int64{dead}, states.Dead, "new")
	if !slices.Equal(got, want) {
		t.Errorf("chosen: %v, %v", got, err)
	}

	o := fixture.ReadOverview(t, db)
	if s := o.Groups[0].Subscribers; o.Number(states.Pending).String() != "1" || s[0].Dead != 1 ||
		s[1].Dead != 0 || !s[1].Missing || s[1].Lacks.String() != "2" {
		t.Errorf("%d pending, %d and %d dead, the missing subscriber has %s undelivered", o.Pending, s[0].Dead, s[1].Dead, s[1].Lacks)
	}
	d, err := inspect.Show(t.Context(), db.Pool, handled)
	if err != nil || d.State != states.Waiting || fmt.Sprint(d.Has, d.Lacks) != "[new] [old]" {
		t.Errorf("got %+v, error %v", d, err)
	}
}

// If one group lags far behind, the status still reads a bounded number of rows, and still shows
// the failures of another group.
func TestBesideALongBacklog(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const events = 60_000
	fixture.AddSubscribers(t, db, "bill/invoice", "ship/label")
	addEvents(t, db, events, "NULL")
	fixture.SetBits(t, db, "bill/invoice", "id <> 55040")
	db.Exec(t, "INSERT INTO events.outbox_owed SELECT id, 'bill/invoice', aggregate_type, aggregate_id, false, "+fixture.OwedRetrying+" FROM events.outbox WHERE id = 55000")

	err := pgx.BeginFunc(t.Context(), db.Connect(t), func(tx pgx.Tx) error {
		o, err := status.Look(t.Context(), tx)
		if err != nil {
			return err
		}
		if got := fmt.Sprint(o.Number(states.Pending), o.Number(states.Held), o.Number(states.Retrying), o.Groups[0].Lacks, o.Groups[1].Lacks); got != "10,000+ 1 1 2 10,000+" {
			t.Error(got)
		}
		for f, want := range map[inspect.Filter]int{{State: states.Retrying}: 1, {State: states.Held}: 1, {Subscriber: "bill/invoice"}: 2} {
			if n, whole, err := inspect.Count(t.Context(), tx, f, 50); n != want || !whole || err != nil {
				t.Errorf("%s: %d, %t, %v", f, n, whole, err)
			}
		}
		var read int
		err = tx.QueryRow(t.Context(), "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = 'events.outbox'::regclass").Scan(&read)
		if read > 4*status.ProblemsAtMost+500 { // four counts up to the limit, and the lookups
			t.Errorf("read %d rows of %d", read, events)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	l, err := inspect.List(t.Context(), db.Pool, inspect.Filter{EventType: "none"}, states.Page{Limit: 1})
	if err != nil || l.Next == nil || *l.Next != inspect.LookAtMost {
		t.Errorf("a search without a match: %+v, %v", l, err)
	}
	if groups := fixture.ReadOverview(t, db).Groups; len(groups) != 2 || groups[1].Name != "ship" || !groups[1].Stamps {
		t.Errorf("%d groups", len(groups))
	}
}

// A newly connected worker gets a grace period before its subscriber counts as stuck. The test
// avoids that wait by using a role that cannot see the age of the worker's session.
func TestStuckSubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.AddSubscribers(t, db, "bill/invoice")
	fixture.AddEvent(t, db, 1, "occurred_at = now() - interval '5 min'")
	fakeWorker(t, db, 1, 1, pgnames.Partitions)
	conn := db.Connect(t)
	if _, err := conn.Exec(t.Context(), "SET ROLE pg_read_all_data"); err != nil {
		t.Fatal(err)
	}

	o, err := status.Look(t.Context(), conn)
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("SELECT pg_terminate_backend(%d);", o.Workers.Owners[0].PID)
	if p := o.Problems; len(p) != 1 || p[0].Title != "bill/invoice is stuck" || p[0].Remedies[0].Command != want {
		t.Errorf("unexpected problem: %+v", p)
	}
}
