package inbox_test

import (
	"context"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

// singleEventSource is a source that offers an event once, and then ends.
type singleEventSource struct{}

func (singleEventSource) String() string { return "one event" }

func (singleEventSource) Run(ctx context.Context, store func(context.Context, []*cloudevent.Event) error) error {
	if ctx.Err() != nil {
		return nil
	}
	return store(ctx, []*cloudevent.Event{newEvent("1")})
}

// failureHook is a log writer that calls the function for each inbox_failing line.
type failureHook func()

func (f failureHook) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "inbox_failing") {
		f()
	}
	return len(line), nil
}

func TestConsumeWaitsForTheDatabase(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	operator := db.Connect(t)
	readOnly := func(value string) {
		if _, err := operator.Exec(t.Context(), "ALTER DATABASE "+db.Name+" SET default_transaction_read_only = "+value); err != nil {
			t.Error(err)
		}
	}
	readOnly("on")
	consume := func(ctx context.Context, failing failureHook, want int) {
		t.Helper()
		in := newInbox(t, inbox.Config{DB: poolWith(t, db.URL, ""), Log: zerolog.New(failing)})
		if err := in.Consume(ctx, singleEventSource{}); err != nil || len(events(t, db)) != want {
			t.Errorf("%d events, want %d: %v", len(events(t, db)), want, err)
		}
	}
	interrupted, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	consume(interrupted, failureHook(interrupt), 0)
	consume(t.Context(), func() { readOnly("off") }, 1)
}
