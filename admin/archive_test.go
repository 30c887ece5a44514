package admin_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// startPausedArchive adds four expired events and starts an archive run. It returns when the run
// has deleted the first event and begins a long pause. stop cancels the run and returns its result.
func startPausedArchive(t *testing.T, db *pgtest.DB) (stop func() (admin.Archived, error)) {
	t.Helper()
	for i := range 4 {
		fixture.AddEvent(t, db, byte(i), fixture.IsOld)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var n admin.Archived
	ended := make(chan error, 1)
	go func() {
		var err error
		n, err = admin.Archive(ctx, db.Pool, admin.ArchiveOptions{BatchSize: 1, Pause: time.Hour})
		ended <- err
	}()
	pgtest.Eventually(t, func() error {
		if left := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox"); left != 3 {
			return fmt.Errorf("%d events are left", left)
		}
		return nil
	})
	return func() (admin.Archived, error) {
		cancel()
		err := <-ended
		return n, err
	}
}

func TestArchive(t *testing.T) {
	t.Parallel()

	t.Run("deletes exactly the expired events among any mix of states", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		states := []string{fixture.IsOld, fixture.IsRecent, fixture.IsPending, fixture.IsRetrying, fixture.IsDead}
		rapid.Check(t, func(rt *rapid.T) {
			db.Exec(t, "TRUNCATE events.outbox CASCADE")
			old := 0
			// Use fewer than ten batches, so that the scan cannot stop early.
			for i, which := range rapid.SliceOfN(rapid.IntRange(0, len(states)-1), 1, 27).Draw(rt, "states") {
				fixture.AddEvent(t, db, byte(i), states[which])
				if which == 0 {
					old++
				}
			}
			o := admin.ArchiveOptions{BatchSize: 3, Pause: -1}
			o.DryRun = true
			if n, err := admin.Archive(t.Context(), db.Pool, o); err != nil || n.Events != int64(old) {
				rt.Fatalf("dry run: %v (%v), want %d", n, err, old)
			}
			before := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox")
			o.DryRun = false
			if n, err := admin.Archive(t.Context(), db.Pool, o); err != nil || n.Events != int64(old) {
				rt.Fatalf("archived %v (%v), want %d", n, err, old)
			}
			if left := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox"); left != before-old {
				rt.Fatalf("%d are left, want %d", left, before-old)
			}
			if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE published_at < now() - interval '30 days'"); n != 0 {
				rt.Fatalf("%d old ones are left", n)
			}
		})
	})

	t.Run("scans past dead letters and stops at recent events", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		series := func(n int, state string) {
			db.Exec(t, fmt.Sprintf(`WITH new AS (INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at, next_retry_at)
				SELECT 'order', gen_random_uuid(), 'Placed', '{}', %s FROM generate_series(1, %d) RETURNING id) SELECT count(*) FROM new`, state, n))
		}
		series(200, "NULL, 'infinity'")
		series(50, "now() - interval '31 days', NULL")
		series(200, "now(), NULL")
		// This expired event follows more than ten recent batches, so the run does not reach it.
		series(1, "now() - interval '31 days', NULL")
		n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{BatchSize: 10, Pause: -1})
		if err != nil || n.Events != 50 || n.StoppedAt == nil || *n.StoppedAt != 350 {
			t.Errorf("archived %v (%v), want 50 up to 350", n, err)
		}
		db.Exec(t, "TRUNCATE events.outbox CASCADE")
		series(200, "'infinity', NULL") // An infinite published_at is neither old nor recent.
		series(1, "now() - interval '31 days', NULL")
		n, err = admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{BatchSize: 10, Pause: -1})
		if err != nil || n.Events != 1 || n.StoppedAt != nil {
			t.Errorf("archived %v (%v), want 1 without an early stop", n, err)
		}
	})

	t.Run("holds the lock while pausing, and a dry run needs no lock", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		stop := startPausedArchive(t, db)
		pgtest.Eventually(t, func() error {
			if !fixture.QueryValue[bool](t, db, `SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
				WHERE l.locktype = 'advisory' AND l.classid::bigint = $1 AND a.backend_xmin IS NULL AND a.datname = current_database())`, int64(pgnames.ArchiveLock)) {
				return errors.New("the archive does not hold its lock, or still holds a snapshot")
			}
			return nil
		})
		n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{BatchSize: 1})
		if n.Events != 0 || !errors.Is(err, admin.ErrArchiving) {
			t.Errorf("archived %v (%v)", n, err)
		}
		if n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{DryRun: true}); n.Events != 3 || err != nil {
			t.Errorf("a dry run finds %v of 3 (%v)", n, err)
		}
		if _, err := stop(); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})

	t.Run("survives pauses longer than the server's idle timeout", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for i := range 3 {
			fixture.AddEvent(t, db, byte(i), fixture.IsOld)
		}
		conn := db.Connect(t)
		if _, err := conn.Exec(t.Context(), "SET idle_in_transaction_session_timeout = 500"); err != nil {
			t.Fatal(err)
		}
		n, err := admin.Archive(t.Context(), conn, admin.ArchiveOptions{BatchSize: 1, Pause: 1500 * time.Millisecond})
		if err != nil || n.Events != 3 {
			t.Errorf("archived %v (%v)", n, err)
		}
	})

	t.Run("leaves locked events for the next run", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		locked := fixture.AddEvent(t, db, 1, fixture.IsOld)
		fixture.AddEvent(t, db, 2, fixture.IsOld)
		tx, err := db.Connect(t).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Exec(t.Context(), "SELECT FROM events.outbox WHERE id = $1 FOR UPDATE", locked); err != nil {
			t.Fatal(err)
		}
		if n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{}); n.Events != 1 || err != nil {
			t.Errorf("archived %v (%v)", n, err)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{}); n.Events != 1 || err != nil {
			t.Errorf("after the lock was released: archived %v (%v)", n, err)
		}
	})

	t.Run("copies events first, and keeps them if the copy fails", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for i := range 7 {
			fixture.AddEvent(t, db, byte(i), fixture.IsOld)
		}
		var kept bytes.Buffer
		lines := admin.CopyLines(&kept)
		full := errors.New("disk full")
		keep := func(ctx context.Context, tx pgx.Tx, ids []int64) error {
			if kept.Len() > 0 {
				return full
			}
			return lines(ctx, tx, ids)
		}
		n, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{BatchSize: 3, Pause: -1, Copy: keep})
		if n.Events != 3 || !errors.Is(err, full) {
			t.Errorf("archived %v (%v), want 3", n, err)
		}
		if n := strings.Count(kept.String(), "\n"); n != 3 {
			t.Errorf("%d lines", n)
		}
		if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox"); n != 4 {
			t.Errorf("%d are left, want 4", n)
		}
	})
}

// Old events that must be kept do not end the scan, even if they fill more than ten batches.
func TestArchiveGoesOnBehindEventsThatStay(t *testing.T) {
	t.Parallel()
	const (
		longAgo = "now() - interval '31 days'"
		staying = 30 // fifteen batches
		owed    = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
			SELECT id, 'mail', aggregate_type, aggregate_id, %t, %s FROM events.outbox ORDER BY id LIMIT %d`
	)
	db := pgtest.Database(t)
	for name, c := range map[string]struct {
		published, then string
		refused         int64
	}{
		"pending":               {published: "NULL"},
		"dead":                  {published: "NULL", then: "UPDATE events.outbox SET " + fixture.IsDead},
		"owed":                  {published: longAgo, then: fmt.Sprintf(owed, false, fixture.OwedWaiting, staying)},
		"owed behind a retry":   {published: longAgo, then: fmt.Sprintf(owed, true, fixture.OwedRetrying, 1)},
		"dead for a subscriber": {published: longAgo, then: fmt.Sprintf(owed, false, fixture.OwedDead, staying)},
		"published late":        {published: "now()"},
		"refused by Allow":      {published: longAgo, refused: staying},
	} {
		t.Run(name, func(t *testing.T) {
			db.Exec(t, "DELETE FROM events.outbox_owed; DELETE FROM events.outbox")
			db.Exec(t, fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
				SELECT 'order', md5('one')::uuid, 'Placed', '{}', %s, %s FROM generate_series(1, %d); %s`, longAgo, c.published, staying, c.then))
			last := fixture.AddEvent(t, db, 1, fixture.IsOld)
			o := admin.ArchiveOptions{BatchSize: 2, Pause: -1}
			if c.refused > 0 {
				o.Allow = func(_ context.Context, _ pgx.Tx, ids []int64) ([]int64, error) {
					return slices.DeleteFunc(ids, func(id int64) bool { return id != last }), nil
				}
			}
			for _, o.DryRun = range []bool{true, false} {
				n, err := admin.Archive(t.Context(), db.Pool, o)
				if err != nil || n != (admin.Archived{Events: 1, Withheld: c.refused}) {
					t.Errorf("dry run %t: %+v (%v), want the last event", o.DryRun, n, err)
				}
			}
			if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE id < $1", last); n != staying {
				t.Errorf("%d events stay, want %d", n, staying)
			}
		})
	}
}

func TestArchiveIgnoresIDsThatWereNotOffered(t *testing.T) {
	t.Parallel()
	// Events 1 and 2 are offered, and event 3 is too recent.
	for name, allow := range map[string]func(ids []int64) []int64{
		"in a new slice": func([]int64) []int64 { return []int64{3, 1} },
		"in place":       func(ids []int64) []int64 { return append(ids[:0], 3, 1) },
		"repeated":       func([]int64) []int64 { return []int64{1, 1, 1} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := fixture.DatabaseWithEvents(t, fixture.IsOld, fixture.IsOld, fixture.IsRecent)
			var copied []int64
			o := admin.ArchiveOptions{
				Allow: func(_ context.Context, _ pgx.Tx, ids []int64) ([]int64, error) { return allow(ids), nil },
				Copy: func(_ context.Context, _ pgx.Tx, ids []int64) error {
					copied = append(copied, ids...)
					return nil
				},
			}
			for _, o.DryRun = range []bool{true, false} {
				n, err := admin.Archive(t.Context(), db.Pool, o)
				if err != nil || n != (admin.Archived{Events: 1, Withheld: 1}) {
					t.Errorf("dry run %t: %+v (%v), want 1 deleted and 1 withheld", o.DryRun, n, err)
				}
			}
			left := fixture.QueryValue[[]int64](t, db, "SELECT array_agg(id ORDER BY id) FROM events.outbox")
			if !slices.Equal(copied, []int64{1}) || !slices.Equal(left, []int64{2, 3}) {
				t.Errorf("copied %v and left %v, want [1] and [2 3]", copied, left)
			}
		})
	}
}
