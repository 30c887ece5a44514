package outbox

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/testrig/pgtest"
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
	a := w.newArchiver(*at, &database{pool: db.Pool}, w.poller.Load())
	if !a.IsKeeper() {
		t.Error("the worker is not the keeper")
	}
	a.RunOnce(t.Context())
	waitRows(t, db, 9, "true")
}
