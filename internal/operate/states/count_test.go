package states

import (
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// describeCounts lists the counts other than 0. A plus marks a lower bound.
func describeCounts(c *Counts) string {
	var parts []string
	add := func(n Number, name string) {
		if n != (Number{}) {
			parts = append(parts, n.String()+" "+name)
		}
	}
	add(c.Backlog(), "undelivered")
	add(Number{N: c.Pending}, "pending")
	add(Number{N: c.Held}, "held")
	add(Number{c.Retrying, c.RetryingCapped}, "retrying")
	add(Number{N: c.Due}, "due")
	add(Number{c.Dead, c.DeadCapped}, "dead")
	return strings.Join(parts, ", ")
}

// countAll returns the total of a count for status.
func countAll(t *testing.T, r *Roster) *Counts {
	t.Helper()
	c, err := r.CountEvents(t.Context(), now, Limit, ForStatus)
	noError(t, "count", err)
	return &c.Total
}

func TestCounts(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, tc := range []struct {
		rule              string
		given             outbox
		want              string
		blocksPublishedAt bool
	}{
		{"a pending event counts once", "crm; mail; 1", "1 undelivered, 1 pending", true},
		{"an event counts in its worst state", "crm; mail; 1 crm:retrying; 2", "2 undelivered, 1 held, 1 retrying", true},
		{"each owed failure counts", "crm; mail; 1 crm:retrying mail:due", "1 undelivered, 2 retrying, 1 due", true},
		{"a failure in the row counts once", "ads; crm; mail; 1 due crm:retrying", "1 undelivered, 2 retrying, 1 due", true},
		{"a dead letter is not part of the backlog", "mail; 1 dead; 2 mail:dead", "2 dead", false},
		{"an event that is dead for some is undelivered to the others", "crm; mail; 1 mail:dead", "1 undelivered, 1 dead", true},
		{"published_at waits for no replay", "mail; 1 published mail:replayed", "1 undelivered, 1 pending", false},
		{"published_at can be set before a named group delivers", "shop/mail; 1 published", "1 undelivered, 1 pending", false},
		{"one unpublished event is enough to block", "shop/mail; 1; 2 published", "2 undelivered, 2 pending", true},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			c := countAll(t, tc.given.load(t, db.Pool))
			if got := describeCounts(c); got != tc.want {
				t.Errorf("counts = %q, want %q", got, tc.want)
			}
			if c.BlocksPublishedAt != tc.blocksPublishedAt {
				t.Errorf("BlocksPublishedAt = %t, want %t", c.BlocksPublishedAt, tc.blocksPublishedAt)
			}
		})
	}
}

func TestRetryWithoutFiniteTimeIsDue(t *testing.T) {
	t.Parallel()
	tx := outbox("mail; 1 retrying; 2 of=order/2 mail:retrying").insert(t, pgtest.Database(t).Pool)
	_, err := tx.Exec(t.Context(), `UPDATE events.outbox SET next_retry_at = '-infinity' WHERE id = 1;
		UPDATE events.outbox_owed SET next_retry_at = '-infinity'`)
	noError(t, "change the times", err)
	c := countAll(t, readRoster(t, tx))
	if c.Due != 2 {
		t.Errorf("Due = %d, want 2", c.Due)
	}
}

// Dead letters can be scattered over a large table, where each would cost a page.
func TestCountDoesNotReadDeadRows(t *testing.T) {
	t.Parallel()
	const dead = 2000
	db := pgtest.Database(t)
	tx := outbox(fmt.Sprintf("mail; 1..%d dead; 5000", dead)).insert(t, db.Pool)
	_, err := tx.Exec(t.Context(), "SET LOCAL synchronous_commit = on; COMMIT")
	noError(t, "commit", err)
	db.Exec(t, "VACUUM events.outbox") // Index-only scans need the visibility map.

	for _, purpose := range []Purpose{ForStatus, ForMetrics} {
		tx, err := db.Connect(t).Begin(t.Context())
		noError(t, "begin", err)
		c, err := readRoster(t, tx).CountEvents(t.Context(), now, Limit, purpose)
		noError(t, "count", err)
		counts{"total": "1 undelivered, 1 pending, 2,000 dead"}.check(t, c)

		var read int
		err = tx.QueryRow(t.Context(), "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = 'events.outbox'::regclass").Scan(&read)
		noError(t, "read the statistics", err)
		if read >= dead {
			t.Errorf("purpose %d: read %d rows, want fewer than %d", purpose, read, dead)
		}
	}
}

func TestCountsNameTheEarliestEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	type ids struct{ oldest, firstPending, longestDue, nextRetry int64 }
	for _, tc := range []struct {
		rule  string
		given outbox
		want  ids
	}{
		{"the lower id wins a tie", "mail; 1; 2", ids{oldest: 1, firstPending: 1, longestDue: 1}},
		{"only FirstPending goes by id", "mail; 1; 2 occurred=-1h", ids{oldest: 2, firstPending: 1, longestDue: 2}},
		{"an infinite time is ignored", "mail; 1 occurred=infinity; 2", ids{oldest: 2, firstPending: 2, longestDue: 2}},
		{"a dead letter is ignored", "mail; 1 mail:dead", ids{}},
		{"a resend is not FirstPending", "mail; 1 mail:resent", ids{oldest: 1, longestDue: 1}},
		{"a held event is not due", "mail; 1 mail:retrying; 2", ids{oldest: 1, firstPending: 2, longestDue: 1, nextRetry: 1}},
		{
			"a retry is due at its next attempt",
			"mail; 1 occurred=-1h mail:retrying; 2 of=order/2 due",
			ids{oldest: 1, longestDue: 2, nextRetry: 2},
		},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			c := countAll(t, tc.given.load(t, db.Pool))
			if got := (ids{c.Oldest.ID, c.FirstPending.ID, c.LongestDue.ID, c.NextRetry.ID}); got != tc.want {
				t.Errorf("ids = %+v, want %+v", got, tc.want)
			}
		})
	}
}

// counts has results of [describeCounts] for "total", "unstamped", "unnamed group", "group shop" or
// a subscriber's name.
type counts map[string]string

func (want counts) check(t *testing.T, c *Counter) {
	t.Helper()
	all := map[string]*Counts{
		"total": &c.Total, "unstamped": &c.Unstamped, "unnamed group": c.PerGroup[""], "group shop": c.PerGroup["shop"],
	}
	maps.Copy(all, c.PerSubscriber)
	for name := range want {
		if got := describeCounts(all[name]); got != want[name] {
			t.Errorf("counts of %s = %q, want %q", name, got, want[name])
		}
	}
}

// countUpToTwo counts with a limit of 2, so counting stops at the third event.
func countUpToTwo(t *testing.T, r *Roster) *Counter {
	t.Helper()
	c, err := r.CountEvents(t.Context(), now, 2, ForStatus)
	noError(t, "count", err)
	return c
}

func TestCountEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const (
		onePending  = "1 undelivered, 1 pending"
		twoPending  = "2 undelivered, 2 pending"
		manyPending = "3+ undelivered, 3 pending"
	)
	for _, tc := range []struct {
		rule  string
		given outbox
		want  counts
	}{
		// Whose counts an event belongs to.
		{
			"an event counts once for each subscriber, each group and the total",
			"shop/crm; shop/mail; 1 shop/crm:marked; 2",
			counts{"shop/crm": onePending, "shop/mail": twoPending, "group shop": twoPending, "total": twoPending, "unstamped": ""},
		},
		{
			"a handled event without published_at is unstamped",
			"shop/mail; 1 shop/mail:marked",
			counts{"unstamped": onePending, "total": onePending, "group shop": ""},
		},
		{"a failure in the row is not unstamped", "1 retrying", counts{"unstamped": "", "total": "1 undelivered, 1 retrying"}},
		{
			"an unregistered name belongs to no group",
			"1 published old:dead; 2 published old:resent",
			counts{"old": onePending + ", 1 dead", "total": onePending + ", 1 dead", "unnamed group": ""},
		},
		{
			"dead letters in the row count for those that want them and have not handled them",
			"ads wants=Paid; crm; mail; 1 dead crm:marked; 2 dead",
			counts{"ads": "", "crm": "1 dead", "mail": "2 dead", "unnamed group": "2 dead", "total": "2 dead"},
		},
		{"a dead letter in the row is pending for a named group", "shop/mail; 1 dead", counts{"shop/mail": onePending}},
		{"a dead letter in the row is pending for a missing subscriber", "old missing; 1 dead", counts{"old": onePending}},
		{
			"a retry of an event without a subscriber counts under the empty name",
			"1 published :due",
			counts{"": "1 undelivered, 1 retrying, 1 due"},
		},
		{"a backfill counts published events", "mail since=-1h; 1 published=-2h; 2 published; 3", counts{"mail": twoPending}},

		// Counts are exact up to the limit.
		{"owed dead letters at the limit", "shop/mail; 1..2 shop/mail:dead", counts{"group shop": "2 dead"}},
		{
			"owed retries at the limit",
			"shop/mail; 1..2 published shop/mail:retrying",
			counts{"total": "2 undelivered, 2 retrying"},
		},
		{"retries in the row at the limit", "mail; 1..2 retrying", counts{"total": "2 undelivered, 2 retrying"}},
		{"a replay at the limit", "mail; 1 published mail:replayed; 2 published", counts{"mail": twoPending}},
		{
			"each subscriber has a limit of its own",
			`shop/a; shop/b; shop/c;
				1..2 published shop/a:marked shop/b:marked;
				3..4 published shop/a:marked shop/c:marked;
				5 published shop/b:marked shop/c:marked`,
			counts{"total": "5 undelivered, 5 pending"},
		},
		{"a backfill may examine twice the limit", "mail since=-1h; 1..3 published=-2h; 4 published", counts{"mail": onePending}},

		// Above the limit, they are lower bounds.
		{
			"a subscriber that lags does not hide another one's events",
			"shop/crm; shop/mail; 1..8 published shop/mail:marked; 9 published shop/crm:marked",
			counts{"shop/crm": manyPending, "shop/mail": onePending, "group shop": "4+ undelivered, 4 pending"},
		},
		{
			"the count goes on for the others when one subscriber exceeds the limit",
			"shop/crm; shop/mail; 1 published shop/crm:marked; 2..9 published",
			counts{"shop/crm": manyPending},
		},
		{
			"a missing subscriber's backlog counts for its group",
			"old missing since=-1h; 1..9 published",
			counts{"old": manyPending, "unnamed group": manyPending, "total": manyPending},
		},
		{
			"too many owed dead letters",
			"shop/crm; shop/mail; 1..9 published shop/crm:dead shop/mail:marked",
			counts{"shop/crm": "3+ dead", "shop/mail": "", "group shop": "3+ dead", "total": "3+ dead"},
		},
		{
			"unpublished dead letters are no sign of a backlog",
			"shop/mail; 1..9 shop/mail:dead",
			counts{"total": "3+ dead"},
		},
		{
			"the backlog behind many unpublished dead letters is exact",
			"shop/mail; 1..8 shop/mail:dead; 9",
			counts{"total": onePending + ", 3+ dead"},
		},
		{
			"unpublished dead letters do not hide the newest unstamped events",
			"shop/mail; 1..8 shop/mail:dead; 9 shop/mail:marked",
			counts{"unstamped": "1+ undelivered, 1 pending", "total": "1+ undelivered, 1 pending, 3+ dead"},
		},
		{"too many owed retries", "shop/mail; 1..3 published shop/mail:retrying", counts{"total": "3+ undelivered, 3+ retrying"}},
		{
			"a lower bound stays one when the next subscriber is counted",
			"crm; mail; 1..3 published crm:retrying; 4 published mail:resent",
			counts{"total": "4+ undelivered, 1 pending, 3+ retrying"},
		},
		{"too many resends", "shop/mail; 1..3 published shop/mail:resent", counts{"total": manyPending}},
		{"too long a replay", "mail; 1 published mail:replayed; 2..9 published", counts{"mail": manyPending}},
		{"too many retries in the row", "mail; 1..3 retrying", counts{"mail": "3+ undelivered, 3+ retrying"}},
		{"too many unstamped events", "1..9", counts{"unstamped": manyPending, "total": manyPending}},
		{
			"a long backfill does not end the count of one that began with it",
			"crm since=-1h; mail since=-1h; 1..9 published=-2h mail:marked; 10 published crm:marked",
			counts{"crm": "0+ undelivered", "mail": onePending},
		},
		{"too many events before a backfill", "mail since=-1h; 1..9 published=-2h", counts{"mail": "0+ undelivered"}},
		{
			"dead letters in the row do not hide the newest events",
			"mail; 1..8 dead; 9",
			counts{"mail": "1+ undelivered, 1 pending, 3+ dead"},
		},
		{
			"the newest events are counted unless the oldest exceed the limit",
			"1 dead; 2..9",
			counts{"total": "5+ undelivered, 5 pending, 1 dead"},
		},
		{
			"a backlog does not hide a retry in the row",
			"mail; 1..8; 9 retrying",
			counts{"mail": "4+ undelivered, 3 pending, 1 retrying"},
		},
	} {
		t.Run(tc.rule, func(t *testing.T) { tc.want.check(t, countUpToTwo(t, tc.given.load(t, db.Pool))) })
	}

	t.Run("a group counts its own events, and those without a subscriber", func(t *testing.T) {
		const given outbox = `mail; shop/mail wants=Paid;
			1 retrying; 2 type=Paid; 3..4 dead shop/mail:marked; 5 published :dead shop/mail:marked`
		r := given.load(t, db.Pool)
		counts{"total": onePending + ", 1 dead"}.check(t, countUpToTwo(t, r.ForGroup("shop")))
		counts{"total": "2+ undelivered, 1 held, 1 retrying, 3 dead"}.check(t, countUpToTwo(t, r.ForGroup("")))
	})

	t.Run("a retry in the row holds none of a named group's backlog", func(t *testing.T) {
		if countUpToTwo(t, outbox("shop/mail; 1 retrying; 2..9").load(t, db.Pool).ForGroup("shop")).HeldCapped() {
			t.Error("HeldCapped() = true, want false")
		}
	})

	t.Run("each event is counted once", func(t *testing.T) {
		r := outbox("mail; crm since=-1h unread={[4,)}; 1 dead; 2 retrying; 3 dead; 4 of=order/2; 5").load(t, db.Pool)
		c, err := r.CountEvents(t.Context(), now, Limit, ForMetrics)
		noError(t, "count", err)
		counts{"total": "3 undelivered, 2 pending, 1 retrying, 2 dead"}.check(t, c)
		if got := c.PerSubscriber["mail"].Aggregates; got != 2 {
			t.Errorf("aggregates = %d, want 2: events 2 and 5 share one", got)
		}
	})

	t.Run("the lag of a subscriber that wants none of the counted events begins at the first of them", func(t *testing.T) {
		c := countUpToTwo(t, outbox("shop/crm wants=Paid; shop/mail wants=Sent; 1; 2..9 type=Paid").load(t, db.Pool))
		for name, want := range map[string]int64{"shop/mail": 1, "shop/crm": 2} {
			if got := c.PerSubscriber[name].LongestDue.ID; got != want {
				t.Errorf("LongestDue of %s = event %d, want event %d", name, got, want)
			}
		}
	})

	for _, tc := range []struct {
		rule  string
		given outbox
		want  bool
	}{
		{"an owed retry may hold uncounted events", "shop/mail; 1 shop/mail:retrying; 2..9", true},
		{"a retry in the row may hold uncounted events", "1 retrying; 2..9", true},
		{"a backlog without retries has no held events", "shop/mail; 1..9", false},
		{"held events are exact in a short backlog", "mail; 1 retrying; 2", false},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			if got := countUpToTwo(t, tc.given.load(t, db.Pool)).HeldCapped(); got != tc.want {
				t.Errorf("HeldCapped() = %t, want %t", got, tc.want)
			}
		})
	}
}

func TestEventTime(t *testing.T) {
	t.Parallel()
	past := now.Add(-time.Hour)
	future := now.Add(time.Hour)
	for _, tc := range []struct {
		rule  string
		given EventTime
		age   time.Duration
		at    *time.Time
	}{
		{"the zero value means no event", EventTime{}, 0, nil},
		{"the event is an hour old", EventTime{1, past}, time.Hour, &past},
		{"an age is never negative", EventTime{1, future}, 0, &future},
	} {
		if got := tc.given.Age(now); got != tc.age {
			t.Errorf("Age() = %v, want %v: %s", got, tc.age, tc.rule)
		}
		if got := tc.given.TimeOrNil(); !reflect.DeepEqual(got, tc.at) {
			t.Errorf("TimeOrNil() = %v, want %v: %s", got, tc.at, tc.rule)
		}
	}
}

func TestNumber(t *testing.T) {
	t.Parallel()
	for n, want := range map[Number]string{
		{N: 1}:                     "1 event",
		{N: 1, AtLeast: true}:      "1+ events",
		{N: 12_345}:                "12,345 events",
		{N: 12_345, AtLeast: true}: "10,000+ events",
	} {
		if got := n.Of("event"); got != want {
			t.Errorf("%#v is shown as %q, want %q", n, got, want)
		}
	}
}
