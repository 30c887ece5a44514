package admin_test

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// States for addEvent, written as SET clauses for events.outbox.
const (
	isPending   = ""
	isRetrying  = "retry_count = 1, last_error = 'no route', next_retry_at = now() + interval '1 hour'"
	isDead      = "retry_count = 10, last_error = 'Connection refused', next_retry_at = 'infinity'"
	isPublished = "published_at = now()"
)

// addEvent inserts an event of the type Placed for the order with the given number, and returns its
// id. state is a SET clause such as isDead.
func addEvent(t *testing.T, db *pgtest.DB, aggregate byte, state string) (id int64) {
	t.Helper()
	id = queryValue[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', $1, 'Placed', '{"version": 1, "data": {"n": 12345678901234567890}}') RETURNING id`, uuid.UUID{aggregate})
	if state != isPending {
		exec(t, db, fmt.Sprintf("UPDATE events.outbox SET %s WHERE id = %d", state, id))
	}
	return id
}

// States for addOwedRow, written as the values of retry_count, last_error and next_retry_at in
// events.outbox_owed.
const (
	owedWaiting  = "0, NULL, now()"
	owedRetrying = "2, 'Timeout', now() + interval '1 hour'"
	owedDead     = "10, 'Connection refused', 'infinity'"
)

// addOwedRow marks an event as published, and inserts a row into events.outbox_owed that keeps its
// delivery to subscriber outstanding. Unless that delivery is dead, the row also covers the later
// events of the aggregate.
func addOwedRow(t *testing.T, db *pgtest.DB, id int64, subscriber, owedState string) {
	t.Helper()
	exec(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = $1", id)
	exec(t, db, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, $2, aggregate_type, aggregate_id, $3, `+owedState+` FROM events.outbox WHERE id = $1`, id, subscriber, owedState != owedDead)
}

func exec(t *testing.T, db *pgtest.DB, sql string, args ...any) {
	t.Helper()
	if _, err := db.Pool.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// queryValue runs a query that returns a single value.
func queryValue[T any](t *testing.T, db *pgtest.DB, sql string, args ...any) (v T) {
	t.Helper()
	if err := db.Pool.QueryRow(t.Context(), sql, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}
