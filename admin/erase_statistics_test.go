package admin_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// tablesWithEmailInStats returns the tables for which pg_stats shows an e-mail address, separated
// by spaces.
func tablesWithEmailInStats(t *testing.T, db *pgtest.DB) string {
	t.Helper()
	return fixture.QueryValue[string](t, db, `SELECT COALESCE(string_agg(DISTINCT tablename, ' ' ORDER BY tablename), '') FROM pg_stats
		WHERE schemaname <> 'pg_catalog' AND concat(histogram_bounds, most_common_vals) LIKE '%@shop.test%'`)
}

// Erase drops the planner statistics of the tables that its role owns, and names the remedy for the
// others.
func TestEraseLeavesNothingInStatistics(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	seedPersonalData(t, db, "customer", "ann@shop.test")
	seedPersonalData(t, db, "customer", "bob@shop.test")

	// "mine" and "theirs" are tables of copies with statistics, as an earlier release created them.
	// The role owns only "mine" of the two. "strangers" has similar columns, but is unrelated.
	role, asWorker := db.AsWorker(t)
	db.Exec(t, fmt.Sprintf(`CREATE TABLE public.mine AS TABLE events.outbox_discarded;
		CREATE TABLE public.theirs AS TABLE events.outbox_discarded;
		CREATE TABLE public.strangers AS SELECT id, event -> 'payload' AS event FROM events.outbox_discarded;
		GRANT USAGE ON SCHEMA audit, public TO %s; GRANT ALL ON ALL TABLES IN SCHEMA audit, public TO %[1]s;
		ALTER TABLE public.mine OWNER TO %[1]s; ALTER TABLE public.strangers OWNER TO %[1]s`, role))
	for _, table := range fixture.QueryValue[[]string](t, db, `SELECT array_agg(format('%I.%I', schemaname, tablename)) FROM pg_tables
		WHERE schemaname IN ('events', 'audit', 'public')`) {
		db.Exec(t, "ANALYZE "+table)
	}

	const remedy = "SELECT events.outbox_drop_statistics('public.theirs')"
	for _, tt := range []struct {
		dryRun bool
		left   string
	}{{true, "mine strangers theirs"}, {false, "strangers theirs"}} {
		_, err := admin.Erase(t.Context(), asWorker.Connect(t), "customer/ann@shop.test", admin.EraseOptions{DryRun: tt.dryRun})
		if !errors.Is(err, admin.ErrDataRemains) || !strings.Contains(err.Error(), remedy) ||
			strings.Count(err.Error(), "pg_stats") != 1 {
			t.Errorf("dry run %t: %v", tt.dryRun, err)
		}
		if got := tablesWithEmailInStats(t, db); got != tt.left {
			t.Errorf("dry run %t: pg_stats shows %s, want %s", tt.dryRun, got, tt.left)
		}
	}

	db.Exec(t, remedy)
	if _, err := admin.Erase(t.Context(), asWorker.Connect(t), "customer/bob@shop.test", admin.EraseOptions{}); err != nil {
		t.Error(err)
	}
}
