package history_test

import (
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/group/history"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// fixture is a database with one unpublished event.
type fixture struct {
	*testing.T
	db    *pgtest.DB
	event event.Event
}

func newFixture(t *testing.T) *fixture {
	o := &fixture{t, pgtest.Database(t), event.Event{ID: 1, Type: "OrderPlaced", AggregateType: "order", Version: 1, OccurredAt: time.Unix(1, 0)}}
	o.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		VALUES ('order', gen_random_uuid(), 'OrderPlaced', '1', to_timestamp(1))`)
	return o
}

func (o *fixture) exec(sql string) {
	o.Helper()
	if _, err := o.db.Pool.Exec(o.Context(), sql); err != nil {
		o.Fatal(err)
	}
}

// assertRows compares the sorted rows of a single-column query with want.
func (o *fixture) assertRows(sql string, want ...string) {
	o.Helper()
	var got []string
	err := o.db.Pool.QueryRow(o.Context(), "SELECT ARRAY("+sql+")").Scan(&got)
	slices.Sort(got)
	if err != nil || !slices.Equal(got, want) {
		o.Errorf("%s: %q, want %q: %v", sql, got, want, err)
	}
}

// record records a failed call of a group's only subscriber.
func (o *fixture) record(group, subscriber string) {
	r := history.New(history.Config{
		DB: o.db.Pool, Group: group, Ahead: func() time.Duration { return 0 },
		Away:     func() map[string]history.Away { return map[string]history.Away{subscriber: {}} },
		Audience: func(string) []string { return []string{subscriber} },
	})
	r.Called(dispatch.Call{Event: &o.event, Subscriber: subscriber, Result: dispatch.ResultFailed, Error: "no"})
	r.Failed(dispatch.Failure{Event: &o.event, Subscriber: subscriber, Error: "no"})
	ended, end := context.WithCancel(o.Context())
	end()
	r.Run(ended)
}

func TestGroupsAreKeptApart(t *testing.T) {
	t.Parallel()
	o := newFixture(t)
	o.exec(`INSERT INTO events.outbox_subscriber (name, group_name) VALUES ('a/mail', 'a'), ('b/mail', 'b'), ('a/slash', '')`)
	o.record("", "a/slash")
	o.record("a", "mail")
	o.record("b", "mail")
	const audience = "SELECT unnest(subscribers) FROM events.outbox_type"
	for _, sql := range []string{
		audience,
		"SELECT subscriber FROM events.outbox_attempt",
		"SELECT jsonb_object_keys(counts #> '{calls,OrderPlaced}') FROM events.outbox_minute",
		"SELECT jsonb_object_keys(counts -> 'took') FROM events.outbox_minute",
		"SELECT jsonb_object_keys(counts -> 'away') FROM events.outbox_minute",
	} {
		o.assertRows(sql, "a/mail", "a/slash", "b/mail")
	}

	o.exec("DELETE FROM events.outbox_subscriber WHERE group_name = 'b'")
	o.record("a", "post")
	o.assertRows(audience, "a/post", "a/slash")
}

// An event from another service can have any number as its eventversion.
func TestHugeVersion(t *testing.T) {
	t.Parallel()
	o := newFixture(t)
	o.event.Version = math.MaxInt
	o.record("", "mail")
	o.assertRows("SELECT event_type FROM events.outbox_type", "OrderPlaced")
}

func TestCatalogueGoesByRegisteredTypes(t *testing.T) {
	t.Parallel()
	o := newFixture(t)
	o.record("", "old")
	o.exec(`UPDATE events.outbox_type SET subscribers = '{old,forgotten,narrowed,gone}';
		INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, missing_since) VALUES
			('old', '', NULL, '{%}', NULL),
			('narrowed', '', '{Paid}', '{Paid}', NULL), ('gone', '', '{*}', '{%}', now()),
			('a/down', 'a', '{Order*}', '{Order%}', NULL), ('a/missing', 'a', '{*}', '{%}', now()), ('b/other', 'b', '{Pay*}', '{Pay%}', NULL)`)
	types, _, err := status.Catalogue(t.Context(), o.db.Pool)
	if err != nil || len(types) != 1 {
		t.Fatal(len(types), err)
	}
	if got := strings.Join(types[0].Subscribers, " "); got != "a/down a/missing gone" {
		t.Errorf("subscribers: %s", got)
	}
}

// A worker can still hold an outage's error in memory after the event has been erased.
func TestErrorsOfErasedEventsAreNotWritten(t *testing.T) {
	t.Parallel()
	o := newFixture(t)
	o.event.AggregateID = event.AggregateID("order", "17")
	o.exec("UPDATE events.outbox SET aggregate_id = events.aggregate_id('order', 17)")
	const texts = "SELECT COALESCE(counts #>> '{away,mail,reason}', '-') FROM events.outbox_minute UNION ALL SELECT error FROM events.outbox_attempt"
	o.record("", "mail")
	o.assertRows(texts, "no", "no")
	if _, err := admin.Erase(t.Context(), o.db.Pool, "order/17", admin.EraseOptions{}); err != nil {
		t.Fatal(err)
	}
	o.record("", "mail")
	o.assertRows(texts, "-", "-")
}

func TestStacksInMemoryAreBounded(t *testing.T) {
	t.Parallel()
	o := newFixture(t)
	r := history.New(history.Config{DB: o.db.Pool, Ahead: func() time.Duration { return 0 }})
	ended, end := context.WithCancel(o.Context())
	end()
	for _, want := range []string{"300 256", "600 512"} { // Each write frees the stacks' budget.
		for i := range 300 {
			r.Failed(dispatch.Failure{Event: &o.event, Subscriber: strconv.Itoa(i), Stack: strings.Repeat("x", dispatch.MaxStackBytes)})
		}
		r.Run(ended)
		o.assertRows("SELECT count(*) || ' ' || count(stack) FROM events.outbox_attempt", want)
	}
}
