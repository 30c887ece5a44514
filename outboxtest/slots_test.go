package outboxtest

import (
	"context"
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestSlots(t *testing.T) {
	db := New(t, nil)
	if err := db.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range maxDelivering - 1 {
		release := takeSlot(context.WithValue(t.Context(), t, nil), db)
		defer release()
	}
	releaseFirst := takeSlot(t.Context(), db)
	releaseSecond := takeSlot(t.Context(), db) // A test's second worker does not wait.
	releaseSecond()

	admitted := make(chan func(), 1)
	go func() { admitted <- takeSlot(context.Background(), db) }()
	pgtest.Eventually(t, func() error {
		if open := db.Stat().TotalConns(); open > 0 {
			return fmt.Errorf("a waiting test has %d connections, want none", open)
		}
		return nil
	})
	if len(admitted) > 0 {
		t.Errorf("more than %d tests have a slot", maxDelivering)
	}
	releaseFirst()
	release := <-admitted
	release()
}
