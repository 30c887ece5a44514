package actions_test

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/states"
)

// assertOwedRows checks the content of events.outbox_owed. A row is written as "ID SUBSCRIBER",
// followed by "onward" if it covers the aggregate's later events, and by "dead" or "later" if it is
// not due.
func assertOwedRows(t *testing.T, db *pgtest.DB, want ...string) {
	t.Helper()
	got := fixture.QueryValue[[]string](t, db, `SELECT ARRAY(SELECT concat_ws(' ', outbox_id, subscriber, CASE WHEN onward THEN 'onward' END,
		CASE WHEN next_retry_at = 'infinity' THEN 'dead' WHEN next_retry_at > now() THEN 'later' END) FROM events.outbox_owed ORDER BY outbox_id, subscriber)`)
	if !slices.Equal(got, want) {
		t.Errorf("owed rows are %q, want %q", got, want)
	}
}

// owedRows returns the deliveries in events.outbox_owed, and whether each one is due.
func owedRows(t *testing.T, db *pgtest.DB) map[states.Part]bool {
	t.Helper()
	rows, err := db.Pool.Query(t.Context(), "SELECT outbox_id, subscriber, next_retry_at <= now() FROM events.outbox_owed")
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	list := make(map[states.Part]bool)
	for rows.Next() {
		var p states.Part
		var due bool
		if err := rows.Scan(&p.Event, &p.Subscriber, &due); err != nil {
			t.Fatal(err)
		}
		list[p] = due
	}
	return list
}
