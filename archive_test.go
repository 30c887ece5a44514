package outbox

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/internal/worker/connect"
)

func TestInvalidArchiveSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []Config{
		{DatabaseURL: "postgres://h/d", ArchiveAt: "25:00"},
		{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", ArchiveZone: "Mars/Olympus"},
		{DatabaseURL: "postgres://h/d", Retention: time.Hour},
		{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: -1},
	} {
		if _, err := NewWorker(c); err == nil {
			t.Errorf("%+v: no error", c)
		}
	}
}

func TestDurationsWithoutUnit(t *testing.T) {
	t.Parallel()
	const day = 24 * 3600
	for _, d := range []time.Duration{2, 7, 30, 365, 3650, 30 * 24, 3600, 30 * 24 * 60, day, 10 * day, 30 * day, 365 * day, 7000 * day, 30_000 * day} {
		_, workerErr := NewWorker(Config{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: d})
		_, archiveErr := admin.Archive(t.Context(), nil, admin.ArchiveOptions{Retention: d})
		for _, err := range []error{workerErr, archiveErr} {
			if err == nil || !strings.Contains(err.Error(), "its unit") {
				t.Errorf("Retention %d: %v", d, err)
			}
		}
	}
	for _, d := range []time.Duration{
		time.Nanosecond, time.Microsecond, 500 * time.Microsecond, 1500 * time.Microsecond, time.Millisecond,
		540 * time.Millisecond, time.Second / 3, 54 * time.Second, day * time.Second,
	} {
		if _, err := NewWorker(Config{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: d}); err != nil {
			t.Error(err)
		}
	}

	var log strings.Builder
	_, err := NewWorker(Config{DatabaseURL: "postgres://h/d", ShutdownGrace: 30, Log: zerolog.New(&log)})
	if err != nil || !strings.Contains(log.String(), "ShutdownGrace is 30, which means 30ns") {
		t.Errorf("error %v, log %q", err, log.String())
	}
}

func TestWorkerArchives(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec := func(sql string) {
		if _, err := db.Pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}', now() - i * interval '1 day' FROM generate_series(1, 40) i`)
	w, _ := runWorker(t, Config{DatabaseURL: db.URL, ArchiveAt: "04:00", Retention: 10 * 24 * time.Hour}, nil)
	at, err := w.cfg.archiveTime()
	if err != nil {
		t.Fatal(err)
	}
	a := w.newArchiver(*at, &database{Database: &connect.Database{Pool: db.Pool}}, w.poller.Load())
	if !a.IsLeader() {
		t.Error("the worker is not the leader")
	}
	a.RunOnce(t.Context())
	waitRows(t, db, 9, "true")
}
