package migrations_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/migrations"
)

// withStatistics is the last schema version that lets ANALYZE keep users' data.
const withStatistics = 22

// addresses puts an e-mail address into every column that can hold users' data. The audit and the
// tables of copies have the forms of earlier releases, and one is partitioned.
const addresses = `
	CREATE SCHEMA audit;
	CREATE TABLE audit.events (outbox_id BIGINT, payload JSONB, last_error TEXT);
	COMMENT ON TABLE audit.events IS 'made by outbox audit create';
	CREATE TABLE audit."OldEvents" (LIKE events.outbox_discarded) PARTITION BY RANGE (id);
	CREATE TABLE audit.part PARTITION OF audit."OldEvents" DEFAULT;
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, last_error)
	SELECT 'customer', gen_random_uuid(), 'Moved', to_jsonb(i || '@shop.test'), i || '@shop.test' FROM generate_series(1, 5) i;
	INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, last_error)
	SELECT id, 'mail', aggregate_type, aggregate_id, false, last_error FROM events.outbox;
	INSERT INTO events.outbox_attempt SELECT id, 'mail', now(), 1, last_error FROM events.outbox;
	INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload, last_error)
	SELECT last_error, now(), aggregate_type, aggregate_id, event_type, payload, last_error FROM events.outbox;
	INSERT INTO events.outbox_received (source, id) SELECT '/crm', last_error FROM events.outbox;
	INSERT INTO events.outbox_minute SELECT now(), aggregate_id, payload FROM events.outbox;
	INSERT INTO events.outbox_action (verb, operator, about, outbox_ids, subscribers) SELECT 'retry', 'eve', last_error, '{}', '{}' FROM events.outbox;
	INSERT INTO events.outbox_discarded (id, event) SELECT id, payload FROM events.outbox;
	INSERT INTO audit.events SELECT id, payload, last_error FROM events.outbox;
	INSERT INTO audit."OldEvents" TABLE events.outbox_discarded;`

const analyze = `ANALYZE events.outbox, events.outbox_owed, events.outbox_attempt, events.outbox_scheduled, events.outbox_received,
	events.outbox_minute, events.outbox_action, events.outbox_discarded, audit.events, audit."OldEvents"`

// shown returns the columns for which pg_stats exposes an e-mail address.
func shown(t *testing.T, db *pgtest.DB) string {
	t.Helper()
	return query[string](t, db, `SELECT COALESCE(string_agg(DISTINCT tablename || '.' || attname, ' '), '') FROM pg_stats
		WHERE schemaname IN ('events', 'audit') AND concat(histogram_bounds, most_common_vals) LIKE '%@shop.test%'`)
}

// analyzed returns a database at schema version withStatistics, connected as its owner, who is not
// a superuser. The SQL in changes runs as that owner.
func analyzed(t *testing.T, changes string) *pgtest.DB {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	role, owner := db.AsRole(t)
	exec(t, db, "GRANT CREATE ON DATABASE "+db.Name+" TO "+role)
	up(t, owner)
	down(t, owner, withStatistics)
	if _, err := owner.Connect(t).Exec(t.Context(), addresses+changes); err != nil {
		t.Fatal(err)
	}
	exec(t, db, analyze)
	if got := shown(t, db); len(strings.Fields(got)) != 15 {
		t.Fatalf("before the upgrade, pg_stats shows %s", got)
	}
	return owner
}

// files describes the storage of all tables and indexes, except for those that migration 30 drops
// or empties. A rewrite changes it.
func files(t *testing.T, db *pgtest.DB) []string {
	t.Helper()
	return query[[]string](t, db, `SELECT array_agg(concat_ws(' ', c.relname, c.relfilenode, a.attname, a.attstorage, a.attcompression, a.attcollation) ORDER BY c.relname, a.attname)
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid WHERE c.relnamespace::regnamespace::text IN ('events', 'audit')
		  AND c.relname NOT IN ('outbox_retry_aggregate_idx', 'outbox_delivery', 'outbox_delivery_pkey')`)
}

// keptFiles returns those entries of before that [files] still has. Later migrations add others.
func keptFiles(t *testing.T, db *pgtest.DB, before []string) []string {
	t.Helper()
	return slices.DeleteFunc(files(t, db), func(entry string) bool { return !slices.Contains(before, entry) })
}

func TestUpgradeDropsStatisticsOfData(t *testing.T) {
	t.Parallel()
	script, err := migrations.Script(migrations.FormatPlain, withStatistics, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	for name, upgrade := range map[string]func(t *testing.T, owner *pgtest.DB){
		"by Up": up,
		"by the script": func(t *testing.T, owner *pgtest.DB) {
			if _, err := owner.Connect(t).Exec(t.Context(), script); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := analyzed(t, `CREATE INDEX ON events.outbox USING gin (payload);
				ALTER TABLE events.outbox ALTER payload SET STORAGE MAIN, ALTER payload SET COMPRESSION pglz, ALTER last_error TYPE TEXT COLLATE "C";
				ALTER TABLE audit.events ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`)
			before := files(t, db)
			upgrade(t, db)
			exec(t, db, analyze)
			if got := shown(t, db); got != "" {
				t.Errorf("pg_stats shows %s", got)
			}
			assertCatalog(t, before, keptFiles(t, db, before))
		})
	}
}

// Before PostgreSQL 18 an owner cannot drop the statistics of a column with such dependents, or not
// without reading the table under a lock.
func TestStatisticsOfColumnsWithDependents(t *testing.T) {
	t.Parallel()
	db := analyzed(t, `CREATE VIEW audit.errors AS SELECT last_error FROM events.outbox;
		CREATE INDEX by_name ON events.outbox ((payload ->> 'name'));
		ALTER TABLE audit.events ADD CONSTRAINT known CHECK (payload IS NOT NULL);
		CREATE TABLE audit.rows (attempt events.outbox_attempt)`)
	before := files(t, db)
	ctx, warnings := collectWarnings(t)
	if err := migrations.Up(ctx, config(t, db), nil); err != nil {
		t.Fatal(err)
	}
	assertCatalog(t, before, keptFiles(t, db, before))

	want := "events.payload outbox.last_error outbox.payload outbox_attempt.error"
	if query[bool](t, db, "SELECT current_setting('server_version_num')::int >= 180000") {
		want = ""
	}
	if got := shown(t, db); len(warnings) != len(strings.Fields(want)) || !slices.Equal(slices.Sorted(strings.FieldsSeq(got)), strings.Fields(want)) {
		t.Fatalf("%d warnings, and pg_stats shows %s", len(warnings), got)
	}
	for range len(warnings) {
		_, cure, _ := strings.Cut(<-warnings, "as a superuser, or without that object, run ")
		exec(t, db, cure)
	}
	if got := shown(t, db); got != "" {
		t.Errorf("after the warnings' statements, pg_stats shows %s", got)
	}
}

func TestRepairDropsStatisticsOfData(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ALTER TABLE events.outbox ALTER payload SET STATISTICS -1", // as in a copy by CREATE TABLE … (LIKE …)
		"SELECT events.publish('customer', i, 'Moved', to_jsonb(i || '@shop.test')) FROM generate_series(1, 5) i", "ANALYZE events.outbox")
	if got := shown(t, db); got != "outbox.payload" {
		t.Fatalf("before the repair, pg_stats shows %q", got)
	}
	up(t, db)
	if got := shown(t, db); got != "" {
		t.Errorf("pg_stats shows %s", got)
	}
}

// A new column of text or JSON must either hold only names and settings, or have no statistics.
func TestColumnsWithStatisticsHoldOnlyNames(t *testing.T) {
	t.Parallel()
	names := strings.Fields(`aggregate_type aggregate_types event_type stopped_type types patterns awaited served name group_name
		subscriber subscribers publishers source operator kept_by verb received former_names known_types moved_types moved_except
		retry_schedule production_endpoint recordable written_by links state versions`)
	expected, err := schema.Expected()
	if err != nil {
		t.Fatal(err)
	}
	for _, column := range expected.Objects {
		isText := strings.HasPrefix(column.Definition, "text") || strings.HasPrefix(column.Definition, "json")
		off := schema.Object{Kind: schema.KindStatistics, Relation: column.Relation, Name: column.Name, Valid: true, Definition: "0"}
		if column.Kind == schema.KindColumn && isText && !slices.Contains(names, column.Name) && !slices.Contains(expected.Objects, off) {
			t.Errorf("%s.%s has statistics, want SET STATISTICS 0 unless it holds only names: pg_stats outlasts an erasure",
				column.Relation, column.Name)
		}
	}
}
