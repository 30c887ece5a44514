package shop

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// A console user retries failures, replays events, and leaves the demo's own subscriber paused. The
// demo must keep running, and still stop when it is canceled.
func TestVisitorOfTheConsole(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	db := pgtest.Database(t)
	var out bytes.Buffer
	ended := make(chan error, 1)
	go func() {
		ended <- runShop(ctx, &out, time.Hour, 50*time.Millisecond, db.Pool.Config(), func(*pgxpool.Pool) error { return nil })
	}()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	waitFor := func(condition string) {
		t.Helper()
		deadline := time.After(time.Minute)
		for holds := false; !holds; {
			select {
			case err := <-ended:
				t.Fatalf("the demo has ended: %v", err)
			case <-deadline:
				t.Fatalf("never true: %s", condition)
			case <-time.After(20 * time.Millisecond):
				check(db.Pool.QueryRow(ctx, "SELECT "+condition).Scan(&holds))
			}
		}
	}

	const earlyFailures = "FROM events.outbox_owed WHERE outbox_id <= 7"
	waitFor("count(DISTINCT subscriber) = 3 " + earlyFailures + " AND retry_count >= 2")
	waitFor("count(*) = 3 FROM events.outbox_scheduled")
	for _, state := range []admin.State{admin.Retrying, admin.Dead} {
		parts, err := inspect.Find(ctx, db.Pool, inspect.Filter{State: state})
		check(err)
		_, err = actions.Retry(ctx, db.Pool, parts, actions.Order{})
		check(err)
	}
	waitFor("EXISTS (SELECT FROM events.outbox_bit('demo', 1))")
	_, err := actions.Replay(ctx, db.Pool, "demo", actions.ReplayOptions{})
	check(err)
	waitFor("count(*) = 0 " + earlyFailures)

	_, err = actions.Pause(ctx, db.Pool, "demo", actions.Order{})
	check(err)
	waitFor("count(*) > 5 FROM events.outbox o WHERE NOT EXISTS (SELECT FROM events.outbox_bit('demo', o.id))")
	stop()
	check(<-ended)
	if !strings.Contains(out.String(), "sent again from the console") {
		t.Errorf("no replayed event was printed:\n%s", &out)
	}
}
