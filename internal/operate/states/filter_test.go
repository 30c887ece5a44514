package states

import "testing"

func TestFilter(t *testing.T) {
	t.Parallel()
	const (
		fresh       outbox = "crm; mail; 1"
		halfDone    outbox = "crm; mail; 1 crm:marked"
		heldForMail outbox = "crm; mail; 1 mail:retrying; 2"
		failed      outbox = "ads; crm; mail; 1 published crm:retrying mail:dead"
		recovered   outbox = "mail; 1 retrying published"
	)
	for _, tc := range []struct {
		rule   string
		given  outbox
		filter Filter
		want   string // the state and LackedBy of the last event, or "" if it does not match
	}{
		{"pending selects a new event", fresh, Filter{State: Pending}, "pending"},
		{"pending includes waiting", halfDone, Filter{State: Pending}, "waiting: mail waiting"},
		{"waiting selects an event that some have handled", halfDone, Filter{State: Waiting}, "waiting: mail waiting"},
		{"waiting excludes pending", fresh, Filter{State: Waiting}, ""},
		{"pending must be the worst state", heldForMail, Filter{State: Pending}, ""},
		{"held must be the worst state", "crm; mail; 1 mail:retrying; 2 crm:dead", Filter{State: Held}, ""},
		{"held shows only held deliveries", heldForMail, Filter{State: Held}, "held, blocked by 1: mail held behind 1"},
		{
			"a subscriber hides the others' states and blockers",
			heldForMail,
			Filter{State: Pending, Subscriber: "crm"},
			"waiting: crm waiting",
		},
		{"a retry is found beside a dead letter", failed, Filter{State: Retrying}, "retrying: crm retrying"},
		{"unpublished ignores published_at", failed, Filter{State: Unpublished}, "dead: crm retrying, mail dead"},
		{"unpublished excludes a delivered event", recovered, Filter{State: Unpublished}, ""},
		{"published shows what is still outstanding", failed, Filter{State: Published}, "dead: crm retrying, mail dead"},
		{"published finds a past error", recovered, Filter{State: Published, ErrorContains: "time"}, "published"},
		{"published searches only the row's error", failed, Filter{State: Published, ErrorContains: "time"}, ""},
		{"all includes a delivered event", recovered, Filter{State: All}, "published"},
		{"a subscriber selects only its undelivered events", failed, Filter{State: All, Subscriber: "ads"}, ""},
		{"an error selects deliveries, ignoring case", failed, Filter{State: All, ErrorContains: "rEFUS"}, "dead: mail dead"},
		{"state and error must match in one delivery", failed, Filter{State: Dead, ErrorContains: "Timeout"}, ""},
		{
			"an event that waits for a missing subscriber is undelivered",
			"old missing since=-1h; 1 published",
			Filter{State: Unpublished},
			"waiting: old waiting",
		},
	} {
		var got string
		if e, matches := tc.filter.apply(tc.given.deriveLast()); matches {
			got = describe(&Derived{Event: e, Outstanding: e.LackedBy})
		}
		if got != tc.want {
			t.Errorf("match = %q, want %q: %s", got, tc.want, tc.rule)
		}
	}
}
