package status_test

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
)

// All subscribers have due rows for the same event, but only two have them from a request.
func TestLookTellsReplayingSubscribersApart(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	all := []string{"shop/deployed", "shop/replayed", "shop/resent", "shop/waiting"}
	fixture.RegisterSubscribers(t, db, all...)
	db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
		VALUES (1, 'order', gen_random_uuid(), 'Placed', '{}', now())`)
	for _, name := range all {
		fixture.MarkHandled(t, db, name, 1)
	}
	db.Exec(t, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, unnest('{shop/deployed, shop/waiting}'::text[]), aggregate_type, aggregate_id, false FROM events.outbox`)
	if _, err := actions.Replay(t.Context(), db.Pool, "shop/replayed", actions.ReplayOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := actions.Resend(t.Context(), db.Pool, []int64{1}, "shop/resent", actions.Order{}); err != nil {
		t.Fatal(err)
	}

	o, err := status.Look(t.Context(), db.Pool)
	if err != nil {
		t.Fatal(err)
	}
	var replaying []string
	for _, s := range o.Subscribers {
		if s.Replaying {
			replaying = append(replaying, s.Name)
		}
	}
	if want := all[1:3]; !slices.Equal(replaying, want) {
		t.Errorf("replaying subscribers are %v, want %v", replaying, want)
	}
}
