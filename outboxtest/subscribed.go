package outboxtest

import (
	"strings"
	"testing"
)

// unsubscribedSQL ignores delivered events, because a later [Deliver] may have changed the types
// that their subscriber is registered for.
const unsubscribedSQL = `
SELECT ARRAY(
    SELECT e.event_type FROM (
        SELECT event_type FROM events.outbox
        WHERE published_at IS NULL OR id IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = '')
        UNION SELECT event_type FROM events.outbox_scheduled) e
    WHERE NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE e.event_type LIKE ANY (s.patterns))
    ORDER BY 1)`

// RequireSubscribed fails the test if a published or scheduled event has no subscriber in any
// group. In production, such events become dead letters. Call [Deliver] for every group first,
// because that registers the subscribers.
func RequireSubscribed(t testing.TB, db *DB) {
	t.Helper()
	var types []string
	if err := db.QueryRow(t.Context(), unsubscribedSQL).Scan(&types); err != nil {
		t.Fatalf("outboxtest: find events without a subscriber: %v", err)
	}
	if len(types) > 0 {
		t.Fatalf("no subscriber for %s: in production these events become dead letters", strings.Join(types, ", "))
	}
}
