package inspect_test

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// Count and Find use a fast path for failed deliveries. Their results must agree with those of List
// and Choose, which derive each event's full state.
func TestFailuresAreFoundAsListed(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('Stock'), ('tax')")

	// Combine every state in events.outbox with every state in events.outbox_owed.
	var aggregate byte
	for _, rowState := range []string{fixture.IsPending, fixture.IsRetrying, fixture.IsDead, fixture.IsPublished} {
		fixture.AddEvent(t, db, aggregate, rowState)
		for _, mail := range []string{fixture.OwedWaiting, fixture.OwedRetrying, fixture.OwedDead} {
			aggregate++
			id := fixture.AddEvent(t, db, aggregate, rowState)
			for subscriber, owedState := range map[string]string{"mail": mail, "Stock": fixture.OwedDead} {
				db.Exec(t, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
					SELECT id, $2, aggregate_type, aggregate_id, false, `+owedState+` FROM events.outbox WHERE id = $1`, id, subscriber)
			}
		}
	}

	for _, f := range []inspect.Filter{
		{State: states.Dead},
		{State: states.Dead, Subscriber: "mail"},
		{State: states.Dead, Subscriber: "tax"},
		{State: states.Retrying},
		{State: states.Retrying, Subscriber: "mail", ErrorContains: "timeout"},
	} {
		list, err := inspect.List(t.Context(), db.Pool, f, states.Page{Limit: 100})
		if err != nil || len(list.Events) == 0 {
			t.Fatalf("%s: %v, %v", f, list, err)
		}
		var ids []int64
		for _, e := range list.Events {
			ids = append(ids, e.ID)
		}

		n, _, err := inspect.Count(t.Context(), db.Pool, f, 100)
		if err != nil || n != len(ids) {
			t.Errorf("%s: counted %d, want %d: %v", f, n, len(ids), err)
		}

		want, err := inspect.Choose(t.Context(), db.Pool, ids, f.State, f.Subscriber)
		if err != nil {
			t.Fatal(err)
		}
		got, err := inspect.Find(t.Context(), db.Pool, f)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: found %v, want %v: %v", f, got, want, err)
		}
	}
}
