package states

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// stateExamples specify the state of the last event of an [outbox], in the words of [describe].
var stateExamples = []struct {
	rule  string
	given outbox
	want  string
}{
	// Marks and published_at.
	{"a new event is pending", "shop/crm; shop/mail; 1", "pending for all: shop/crm waiting, shop/mail waiting"},
	{
		"an event is waiting once another subscriber has handled it",
		"shop/crm; shop/mail; 1 shop/crm:marked", "waiting: shop/mail waiting, shop/crm done",
	},
	{"a subscriber of other types is left out", "shop/crm wants=Paid; shop/mail; 1", "pending for all: shop/mail waiting"},
	{
		"a handled event is pending until published_at is set",
		"shop/mail; 1 shop/mail:marked", "pending for all: (event) waiting in the row, shop/mail done",
	},
	{
		"a handled event with published_at is published",
		"shop/mail; 1500 published shop/mail:marked", "published: shop/mail done",
	},
	{"a mark applies to one id", "shop/mail; 1 shop/mail:marked; 1025", "pending for all: shop/mail waiting"},
	{
		"published_at ends only a row reader's delivery",
		"mail; shop/mail; 1 published", "waiting: shop/mail waiting, mail done",
	},
	{
		"a backfill includes the events published at or after its time",
		"crm since=0s; mail since=1s; 1 published", "waiting: crm waiting, mail done",
	},

	// Owed rows.
	{
		"a retry is worse than a held delivery",
		"shop/crm; shop/mail; 1 shop/crm:retrying; 2 shop/mail:retrying",
		"retrying, blocked by 1: shop/crm held behind 1, shop/mail retrying",
	},
	{
		"the worst delivery decides the state",
		"shop/ads; shop/crm; shop/mail; 1 published shop/ads:retrying shop/crm:dead",
		"dead: shop/ads retrying, shop/crm dead, shop/mail waiting",
	},
	{
		"a retry holds later events only for its subscriber",
		"shop/crm; shop/mail; 1 shop/mail:retrying; 2", "held, blocked by 1: shop/crm waiting, shop/mail held behind 1",
	},
	{
		"a retry holds no other aggregate",
		"shop/mail; 1 shop/mail:retrying; 2 of=user/1", "pending for all: shop/mail waiting",
	},
	{"a dead letter holds nothing", "shop/mail; 1 shop/mail:dead; 2", "pending for all: shop/mail waiting"},
	{"a dead letter waits for nothing", "shop/mail; 1 shop/mail:retrying; 2 shop/mail:dead", "dead: shop/mail dead"},
	{
		"a retry waits behind an earlier retry",
		"shop/mail; 1 shop/mail:retrying; 2 shop/mail:retrying", "retrying, blocked by 1: shop/mail retrying behind 1",
	},
	{
		"the first subscriber's blocker stands for the event",
		"shop/crm; shop/mail; 1 shop/crm:retrying; 2 shop/mail:retrying; 3",
		"held, blocked by 1: shop/crm held behind 1, shop/mail held behind 2",
	},
	{"a resent event is waiting", "shop/mail; 1 shop/mail:resent", "waiting: shop/mail waiting"},
	{"a resend goes first, but is no failure", "shop/mail; 1 shop/mail:resent; 2", "waiting: shop/mail waiting behind 1"},
	{
		"a resend covers no later event",
		"shop/mail; 1 shop/mail:resent; 2 published shop/mail:marked", "published: shop/mail done",
	},
	{"an owed row outlasts its subscription", "shop/mail wants=Paid; 1 shop/mail:dead", "dead: shop/mail dead"},

	// Replays.
	{
		"a replay covers the aggregate's later events",
		"shop/mail; 1 shop/mail:replayed; 2 published shop/mail:marked", "waiting: shop/mail waiting behind 1",
	},
	{
		"a replay covers only subscribed types",
		"shop/mail wants=Paid; 1 type=Paid shop/mail:replayed; 2 published", "published",
	},
	{
		"a retry holds the replay behind it",
		"shop/mail; 1 shop/mail:retrying; 2 shop/mail:replayed; 3 shop/mail:marked", "held, blocked by 1: shop/mail held behind 1",
	},
	{
		"a replay for an unregistered name covers published events",
		"1 old:replayed; 2 published", "waiting: old waiting behind 1",
	},
	{
		"a replay for an unregistered name covers no unpublished event",
		"1 old:replayed; 2", "pending for all: (event) waiting in the row",
	},

	// The retry columns of events.outbox.
	{
		"a failure in the row applies to all row readers",
		"crm; mail; 1 retrying", "retrying for all: crm retrying in the row, mail retrying in the row",
	},
	{"a named group ignores a failure in the row", "mail; shop/mail; 1 dead", "dead: mail dead in the row, shop/mail waiting"},
	{
		"an ordinary unnamed subscriber ignores a failure in the row",
		"crm since=-1h; mail; 1 dead", "dead: crm waiting, mail dead in the row",
	},
	{
		"a retry in the row holds only row readers",
		"mail; shop/mail; 1 retrying; 2", "held, blocked by 1: mail held behind 1 in the row, shop/mail waiting",
	},
	{
		"a retry in the row does not hold a subscriber that has handled that event",
		"crm; mail; 1 retrying crm:marked; 2000", "held, blocked by 1: crm waiting, mail held behind 1 in the row",
	},
	{
		"a retry in the row takes precedence over a resend as the blocker",
		"mail; 1 mail:resent; 2 retrying; 3", "held, blocked by 2 for all: mail held behind 2 in the row",
	},
	{"a dead letter in the row holds nothing", "mail; 1 dead; 2", "pending for all: mail waiting"},
	{"a dead letter in the row waits for nothing", "mail; 1 retrying; 2 dead", "dead for all: mail dead in the row"},
	{"the retry columns of a published event are history", "mail since=-1h; 1 published retrying", "waiting: mail waiting"},

	// Deploys.
	{
		"an event waits for a missing subscriber of a named group",
		"shop/mail missing; 1 published", "waiting: shop/mail waiting",
	},
	{
		"an event waits for a missing subscriber of the unnamed group",
		"mail; old missing since=-1h; 1 published", "waiting: old waiting, mail done",
	},
	{
		"nothing waits that a missing subscriber has handled or does not want",
		"ads missing since=-1h wants=Paid; old missing since=-1h; 1 published old:marked", "published: old done",
	},
}

// describe returns the event's state, "by" its blocker, and "for all" if LackedBy is empty although
// deliveries are outstanding. The subscribers follow. "(event)" is the event as a whole, and "in
// the row" means that the state comes from events.outbox.
func describe(s *Derived) string {
	summary := string(s.State)
	if s.BlockedBy != 0 {
		summary += fmt.Sprint(", blocked by ", s.BlockedBy)
	}
	if len(s.LackedBy) == 0 && len(s.Outstanding) > 0 {
		summary += " for all"
	}
	parts := describeDeliveries(s.Outstanding)
	for _, name := range s.DoneBy {
		parts = append(parts, name+" done")
	}
	return withDetails(summary, parts)
}

func describeDeliveries(deliveries []Delivery) (parts []string) {
	for _, d := range deliveries {
		part := fmt.Sprint(cmp.Or(d.Subscriber, "(event)"), " ", d.Standing())
		if d.Behind != 0 {
			part += fmt.Sprint(" behind ", d.Behind)
		}
		if d.FromEventRow {
			part += " in the row"
		}
		parts = append(parts, part)
	}
	return parts
}

func withDetails(summary string, details []string) string {
	return strings.TrimSuffix(summary+": "+strings.Join(details, ", "), ": ")
}

func TestState(t *testing.T) {
	t.Parallel()
	for _, tc := range stateExamples {
		if got := describe(tc.given.deriveLast()); got != tc.want {
			t.Errorf("%s\ngiven %s\n  got %s\n want %s", tc.rule, tc.given, got, tc.want)
		}
	}
}

func TestUnmarkedBy(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		rule  string
		given outbox
		want  string
	}{
		{"a subscriber must also mark the types that it skips", "shop/crm wants=Paid; shop/mail; 1 shop/mail:marked", "shop/crm"},
		{"a row reader need not mark a published event", "mail; shop/mail; 1 published", "shop/mail"},
		{"an unregistered name marks nothing", "1 old:dead; 2", ""},
	} {
		if got := strings.Join(tc.given.deriveLast().UnmarkedBy, " "); got != tc.want {
			t.Errorf("UnmarkedBy = %q, want %q: %s", got, tc.want, tc.rule)
		}
	}
}

func TestEventShowsItsRow(t *testing.T) {
	t.Parallel()
	want := Event{
		ID: 7, State: Retrying, AggregateType: "user", AggregateID: uuid.UUID{2}, EventType: "Paid", OccurredAt: now,
		RetryCount: 2, LastError: "Timeout", NextRetryAt: new(now.Add(time.Hour)),
	}
	if got := outbox("mail; 7 of=user/2 type=Paid retrying").deriveLast().Event; !reflect.DeepEqual(got, want) {
		t.Errorf("event = %+v, want the columns of its row, %+v", got, want)
	}
	if got := outbox("mail; 7 retrying published").deriveLast().NextRetryAt; got != nil {
		t.Errorf("NextRetryAt = %v, want nil: the event has been published since", got)
	}
}

func TestForEachState(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, tc := range stateExamples {
		t.Run(tc.rule, func(t *testing.T) {
			var got string
			last := []int64{tc.given.deriveLast().ID}
			err := tc.given.load(t, db.Pool).ForEachState(t.Context(), last, false, func(s *Derived) { got = describe(s) })
			noError(t, "read the state", err)
			if got != tc.want {
				t.Errorf("\ngiven %s\n  got %s\n want %s", tc.given, got, tc.want)
			}
		})
	}

	t.Run("the first subscriber's registration adopts a dead letter", func(t *testing.T) {
		const want = "dead: own-poller dead, shop/mail waiting"
		var got string
		r := outbox("shop/mail; 1 dead").load(t, db.Pool)
		noError(t, "read the state", r.ForEachState(t.Context(), []int64{1}, false, func(s *Derived) { got = describe(s) }))
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})

	t.Run("visits existing events once and in order, with payloads on request", func(t *testing.T) {
		r := outbox("1..3").load(t, db.Pool)
		ids := append(slices.Repeat([]int64{3, 9}, readBatchSize), 1)
		for payloads, want := range map[bool][]string{false: {"1", "3"}, true: {"1{}", "3{}"}} {
			var got []string
			err := r.ForEachState(t.Context(), ids, payloads, func(s *Derived) { got = append(got, fmt.Sprint(s.ID, string(s.Payload))) })
			noError(t, "read the states", err)
			if !slices.Equal(got, want) {
				t.Errorf("ids and payloads = %q, want %q: withPayloads is %t", got, want, payloads)
			}
		}
	})
}
