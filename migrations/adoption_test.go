package migrations_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// polled returns the specification's table as a team's poller has left it.
func polled(t *testing.T) *pgtest.DB {
	t.Helper()
	db := specified(t)
	exec(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at, retry_count, next_retry_at)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}', published_at, retry_count, next_retry_at
		FROM (VALUES (1200, now(), 0, NULL::timestamptz), (5, NULL, 0, NULL), (4, NULL, 3, now()), (2, NULL, 10, now()), (1, NULL, 10, 'infinity'))
			AS v (events, published_at, retry_count, next_retry_at), generate_series(1, events)`)
	return db
}

// upSaying calls Up, and returns its progress messages except the names of the migrations.
func upSaying(ctx context.Context, t *testing.T, db *pgtest.DB) (string, error) {
	t.Helper()
	var said strings.Builder
	err := migrations.Up(ctx, config(t, db), func(line string) {
		if !strings.HasPrefix(line, "applied ") {
			said.WriteString(line + "\n")
		}
	})
	return said.String(), err
}

func assertSays(t *testing.T, said string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(said, text) {
			t.Errorf("%q is not in:\n%s", text, said)
		}
	}
}

func TestAdoptionReport(t *testing.T) {
	t.Parallel()
	const (
		counts  = "adopted events.outbox with 1,212 events: 1,200 published, 5 pending, 4 in retry, 3 dead letters\n"
		changed = "changed next_retry_at to infinity for 2 events"
	)

	t.Run("says what was found and changed, once", func(t *testing.T) {
		t.Parallel()
		db := polled(t)
		ctx, _ := collectWarnings(t)
		said, err := upSaying(ctx, t, db)
		if err != nil {
			t.Fatal(err)
		}
		assertSays(t, said, counts, changed, "stay dead for every group", "docs/adopting.md")

		down(t, db, migrations.Latest-1)
		if said, err := upSaying(ctx, t, db); said != "" || err != nil {
			t.Errorf("an upgrade says %q, with error %v", said, err)
		}
	})

	t.Run("goes on after an interruption, and explains the cutover from a poller", func(t *testing.T) {
		t.Parallel()
		db := polled(t)
		exec(t, db, "CREATE TABLE events.outbox_attempt ()") // step 14 makes this table
		ctx, warnings := collectWarnings(t)
		said, err := upSaying(ctx, t, db)
		if err == nil {
			t.Fatal("Up was not interrupted")
		}
		assertSays(t, said, changed)

		exec(t, db, "DROP TABLE events.outbox_attempt")
		said, err = upSaying(ctx, t, db)
		if err != nil {
			t.Fatal(err)
		}
		assertSays(t, said, counts, "poller keeps setting published_at", "--group NAME", "stop your poller, start the group that replaces it, then run `outbox subscriber forget own-poller`")
		if len(warnings) > 0 {
			t.Errorf("warning: %s", <-warnings)
		}
	})

	t.Run("warns if no poller is registered", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		exec(t, db, insert)
		ctx, warnings := collectWarnings(t)
		said, err := upSaying(ctx, t, db)
		if err != nil || len(warnings) != 1 {
			t.Fatalf("%d warnings, error %v", len(warnings), err)
		}
		assertSays(t, said, "with 1 event: 0 published, 1 pending")
		assertSays(t, <-warnings, "will lose events to a worker")
		if strings.Contains(said, "next_retry_at") || strings.Contains(said, "own-poller") {
			t.Errorf("it says:\n%s", said)
		}
	})

	t.Run("is silent about a new table", func(t *testing.T) {
		t.Parallel()
		ctx, warnings := collectWarnings(t)
		if said, err := upSaying(ctx, t, pgtest.EmptyDatabase(t)); said != "" || err != nil || len(warnings) > 0 {
			t.Errorf("it says %q, with %d warnings and error %v", said, len(warnings), err)
		}
	})
}

// TestApplyLogs is not parallel, because it replaces the default logger.
func TestApplyLogs(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	if err := migrations.Apply(t.Context(), specified(t).URL); err != nil {
		t.Fatal(err)
	}
	assertSays(t, log.String(), `level=INFO msg="outbox migrate: adopted events.outbox`, `level=WARN msg="outbox migrate: no poller`)
}

// An earlier release has adopted the table, and its workers may rely on setting published_at.
func TestUpgradeRegistersNoPoller(t *testing.T) {
	t.Parallel()
	db := polled(t)
	up(t, db)
	const subscribers = "SELECT COALESCE(string_agg(name, ' '), '') FROM events.outbox_subscriber"
	if names := query[string](t, db, subscribers); names != "own-poller" {
		t.Fatalf("the adoption has registered %q", names)
	}
	exec(t, db, "DELETE FROM events.outbox_subscriber")
	down(t, db, 18)
	up(t, db)
	if names := query[string](t, db, subscribers); names != "" {
		t.Errorf("the upgrade has registered %q", names)
	}
}
