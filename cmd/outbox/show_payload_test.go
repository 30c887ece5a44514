package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestShowDeepPayload(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `SELECT events.publish('order', 1, E'Deep\u202e', (repeat('[', 10100) || '"core\u009b"' || repeat(']', 10100))::jsonb)`)
	for _, format := range []string{"text", "json"} {
		out := outboxOn(t, db, "events", "show", "1", "-o", format).succeeds(t).stdout
		if len(out) > 30_000 || !strings.Contains(out, `["core\u009b"]`) || strings.Contains(out, "\u202e") {
			t.Errorf("%s: %d bytes: %.300q", format, len(out), out)
		}
	}
}
