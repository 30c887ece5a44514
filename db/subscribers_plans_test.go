package db_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Settle must not compare each row of bits with each subscriber. Only auto_explain shows the plans
// inside events.outbox_settle.
func TestSettleIsLinearInSubscribers(t *testing.T) {
	t.Parallel()
	var plans strings.Builder
	cfg := pgtest.Database(t).Connect(t).Config()
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { plans.WriteString(n.Message) }
	conn := must(pgx.ConnectConfig(t.Context(), cfg))(t)
	defer conn.Close(t.Context())
	exec(t, conn, "INSERT INTO events.outbox_subscriber (name, group_name, since) SELECT 'g/' || i, 'g', '-infinity' FROM generate_series(0, 199) i",
		register, "LOAD 'auto_explain'", "SET auto_explain.log_min_duration = 0", "SET auto_explain.log_level = notice",
		"SET auto_explain.log_analyze = on", "SET auto_explain.log_nested_statements = on")

	// The receipt makes the function lock the rows of bits before it writes them.
	p := eventsdb.SettleParams{
		Subscriber: "g/0", Registration: token,
		OwedIds: []int64{1}, Subscribers: []string{"g/0"}, OldCounts: []int32{-1}, NewCounts: []int32{0}, DelaysUs: []int64{-2}, Errors: []string{""},
	}
	for i := range 200 {
		p.MarkSubscribers = append(p.MarkSubscribers, fmt.Sprint("g/", i))
		p.MarkBlocks = append(p.MarkBlocks, 0)
		p.MarkBits = append(p.MarkBits, "4")
	}
	thousandsRemoved := regexp.MustCompile(`Rows Removed by Join Filter: \d{4,}`)
	for _, before := range []string{"SELECT", "ANALYZE events.outbox_subscriber"} {
		exec(t, conn, before)
		plans.Reset()
		must(eventsdb.New(conn).Settle(t.Context(), p))(t)
		if inserts := strings.Count(plans.String(), "Insert on outbox_mark"); inserts != 2 {
			t.Fatalf("after %s: got the plans of %d inserts, want 2", before, inserts)
		}
		if found := thousandsRemoved.FindString(plans.String()); found != "" {
			t.Errorf("after %s: a plan has %q, want one lookup for each of 200 rows", before, found)
		}
	}
}

func TestRetriesOfManySubscribersCostOtherAggregatesOneLookup(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn := d.Connect(t)
	exec(t, conn, "SELECT events.publish('order', i, 'Placed', '{}') FROM generate_series(1, 51) i",
		`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, i, aggregate_type, aggregate_id, false FROM events.outbox, generate_series(1, 20) i WHERE id = 1`)
	failing := value[[]string](t, conn, "SELECT array_agg(subscriber) FROM events.outbox_owed")
	session := ownerSession(t, d)
	fetch := func(blockable []string) plan {
		return session.explain(t, func(q *eventsdb.Queries) error {
			return ignored(q.FetchTail(t.Context(), eventsdb.FetchTailParams{Cursor: 1, PageSize: 50, Blockable: blockable}))
		})
	}
	one := fetch(failing[:1])
	all := fetch(failing)
	if all.buffers() > 2*one.buffers() {
		t.Errorf("read %d pages for 20 subscribers, want about %d, as for one\n%s", all.buffers(), one.buffers(), all)
	}
}

func TestStampChecksAStoppedGroupOncePerEvent(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	// The stopped group wants the first 50 events, and not the last.
	exec(t, conn, "SELECT events.publish('order', i, 'Type' || i, '{}') FROM generate_series(1, 51) i",
		`INSERT INTO events.outbox_subscriber (name, group_name, patterns, since)
		SELECT g || '/' || i, g, ARRAY['Type' || i], '-infinity' FROM unnest(ARRAY['running', 'stopped']) g, generate_series(1, 50) i`,
		"INSERT INTO events.outbox_mark SELECT name, 0, ~0::bit(1024) FROM events.outbox_subscriber WHERE group_name = 'running'")
	params := eventsdb.StampParams{GroupName: "running", ToID: 1023}

	p := (&explainer{conn: conn}).explain(t, func(q *eventsdb.Queries) error { return ignored(q.Stamp(t.Context(), params)) })
	p.root.walk(func(n node) {
		if n.Type == "CTE Scan" && n.Loops > 1 && n.Removed > 1 {
			t.Errorf("each event is tested against %v subscribers, want one test for the stopped group\n%s", n.Removed, p)
		}
	})
	equal(t, "stamped events", must(eventsdb.New(conn).Stamp(t.Context(), params))(t).Ids, []int64{51})
}
