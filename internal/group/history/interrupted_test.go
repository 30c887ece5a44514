package history

import (
	"context"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// A shutdown can interrupt a periodic write. The final write must then repeat it.
func TestInterruptedWriteIsRepeated(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := New(Config{
		DB:       db.Pool,
		Ahead:    func() time.Duration { return 0 },
		Away:     func() map[string]Away { return nil },
		Audience: func(string) []string { return []string{"mail"} },
	})
	r.Called(dispatch.Call{Event: &event.Event{Type: "Paid", Version: 1}, Subscriber: "mail", Result: dispatch.ResultDelivered})
	stopped, stop := context.WithCancel(t.Context())
	stop()
	r.write(stopped, true)
	r.Run(stopped)

	var types, minutes int
	const counts = "SELECT (SELECT count(*) FROM events.outbox_type), (SELECT count(*) FROM events.outbox_minute)"
	err := db.Pool.QueryRow(t.Context(), counts).Scan(&types, &minutes)
	if err != nil || types != 1 || minutes != 1 {
		t.Errorf("%d types and %d minutes are written, error %v", types, minutes, err)
	}
}
