package outboxtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/worker/scheduled"
)

// Advance simulates the passing of time for scheduled events, by moving their due times earlier.
// Events that become due are published in due order, so [Published] and [Deliver] see them. Advance
// changes no clock, and does not affect events that are scheduled afterwards.
func Advance(t testing.TB, db *DB, by time.Duration) {
	t.Helper()
	_, err := db.Exec(t.Context(), "UPDATE events.outbox_scheduled SET due_at = due_at - $1::interval", by)
	if err == nil {
		err = moveDue(t.Context(), db)
	}
	if err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
}

// moveDue publishes the scheduled events that are due. It returns an error if the outbox rejects
// any of them.
func moveDue(ctx context.Context, db *DB) error {
	mover := scheduled.Mover{DB: db.Pool}
	if _, err := mover.MoveDue(ctx); err != nil {
		return err
	}
	var refused *string
	err := db.QueryRow(ctx, "SELECT min(key || ': ' || last_error) FROM events.outbox_scheduled").Scan(&refused)
	if refused != nil {
		return fmt.Errorf("events.outbox refuses the scheduled event %s", *refused)
	}
	return err
}
