package migrations_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/migrations"
)

func assertWhole(t *testing.T, c *pgx.ConnConfig) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if differences, err := migrations.Check(ctx, c); err != nil || len(differences) > 0 {
		t.Errorf("Check with %v: %v, %v", c.RuntimeParams, differences, err)
	}
}

// With statistics of the catalog, the planner evaluates conditions in another order.
func TestCheckAfterAnalyze(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if !query[bool](t, db, "SELECT reltuples = 0 FROM pg_class WHERE oid = 'events.outbox'::regclass") {
		t.Fatal("the template of the tests is not analysed")
	}
	assertWhole(t, config(t, db))
}

func TestCheckWithOtherSettings(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ALTER INDEX events.outbox_dead_idx SET (fillfactor = 70)")
	for _, settings := range []map[string]string{
		{"search_path": "events"},
		{"search_path": "neighbour,public,pg_catalog"},
		{"DateStyle": "German", "IntervalStyle": "iso_8601", "TimeZone": "Asia/Kathmandu"},
		{"quote_all_identifiers": "on"},
		{"standard_conforming_strings": "off"},
		{"enable_indexscan": "off", "enable_bitmapscan": "off", "enable_nestloop": "off", "jit": "off"},
	} {
		if settings["standard_conforming_strings"] == "off" && !db.BackslashEscapes(t) {
			continue
		}
		c := config(t, db)
		c.RuntimeParams = settings
		assertWhole(t, c)
	}
}

// PostgreSQL locks a table to describe it. So a query that describes foreign tables waits for a
// DROP TABLE, and then fails.
func TestCheckWhileAForeignTableIsDropped(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if _, err := db.Connect(t).Exec(t.Context(), "BEGIN; DROP TABLE events.outbox_by_day, neighbour.outbox CASCADE"); err != nil {
		t.Fatal(err)
	}
	assertWhole(t, config(t, db))
}

func TestIndexSizesWhileAnIndexIsDropped(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	reader := db.Connect(t)
	if _, err := reader.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"); err != nil {
		t.Fatal(err)
	}
	exec(t, db, "DROP INDEX events.outbox_dead_idx") // the reader's snapshot still shows it
	sizes, err := eventsdb.New(reader).IndexSizes(t.Context())
	if err != nil || len(sizes) == 0 || !strings.HasPrefix(sizes[0].Name, "outbox") {
		t.Errorf("IndexSizes: %v, %v", sizes, err)
	}
}

func TestCheckWhileAForeignColumnIsDropped(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ALTER TABLE events.outbox ADD tenant INTEGER DEFAULT 1 REFERENCES neighbour.outbox")
	dropper := db.Connect(t)
	if _, err := dropper.Exec(t.Context(), "BEGIN; ALTER TABLE events.outbox DROP tenant CASCADE; DROP TABLE neighbour.outbox CASCADE"); err != nil {
		t.Fatal(err)
	}
	c := config(t, db)
	var checking sync.WaitGroup
	defer checking.Wait()
	checking.Go(func() { assertWhole(t, c) })
	eventually(t, db, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
	if _, err := dropper.Exec(t.Context(), "COMMIT"); err != nil {
		t.Error(err)
	}
}
