package inspect_test

import (
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// The aggregate name that an event displays must work as input, even if its type or key contains
// slashes.
func TestShownNamesFindTheirAggregate(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, a := range [][2]string{
		{"order", "17"},
		{"order", uuid.NewString()},
		{"invoice", "2026/17"},
		{"user", "acme/" + uuid.NewString()},
		{"page", "/docs/"},
		{"https://shop.test/orders", "17"},
		{"고객", "Ann Müller"},
	} {
		id := fixture.PublishAbout(t, db, a[0], a[1])
		name := a[0] + "/" + a[1]
		var f inspect.Filter
		if err := f.SetAggregate(name); err != nil {
			t.Fatal(name, err)
		}
		l, err := inspect.List(t.Context(), db.Pool, f, states.Page{Limit: 9})
		if err != nil || len(l.Events) != 1 || l.Events[0].Aggregate() != name {
			t.Errorf("list %s: %+v, %v", name, l, err)
		}
		if d, err := inspect.Show(t.Context(), db.Pool, id); err != nil || d.Aggregate() != name {
			t.Errorf("show %s: %+v, %v", name, d, err)
		}
		p, err := inspect.Locate(t.Context(), db.Pool, name)
		if err != nil || p != (inspect.Place{AggregateType: a[0], AggregateID: event.AggregateID(a[0], a[1])}) {
			t.Errorf("locate %s: %+v, %v", name, p, err)
		}
	}

	// A payload that was copied from another aggregate carries the wrong key, which must be
	// ignored.
	copied := fixture.QueryValue[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', events.aggregate_id('order', 18), 'Copied', payload FROM events.outbox WHERE id = 1 RETURNING id`)
	events, err := inspect.Read(t.Context(), db.Pool, []int64{1, copied})
	if err != nil || events[0].AggregateKey != "17" || events[1].AggregateKey != "" {
		t.Errorf("copied metadata: %+v, %v", events, err)
	}
}

func FuzzSetAggregate(f *testing.F) {
	f.Add("order", "17")
	f.Add("/a/", "/b/")
	f.Fuzz(func(t *testing.T, aggregateType, key string) {
		var filter inspect.Filter
		name := aggregateType + "/" + key
		err := filter.SetAggregate(name)
		if aggregateType == "" || key == "" || strings.Count(key, "/") > 31 {
			return
		}
		if err != nil || filter.Aggregate() != name ||
			!filter.MatchesAggregate(aggregateType, event.AggregateID(aggregateType, key)) {
			t.Errorf("got %+v, error %v", filter, err)
		}
	})
}
