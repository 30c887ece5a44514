package migrations_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/migrations"
)

func adoptScript(t *testing.T) string {
	t.Helper()
	return scriptOf(t, migrations.FormatGoose, 0, migrations.Latest)
}

// teamTable has published and waiting events, retries, dead letters, and objects of the team's.
func teamTable() []string {
	return []string{
		ownObjects, specification, oldEvents, insert,
		"UPDATE events.outbox SET next_retry_at = now(), last_error = 'failed' WHERE retry_count IN (5, 10)",
	}
}

// predefinedMember returns a new member of the predefined roles. The schema's grants depend on
// whether they have one, which other tests change.
func predefinedMember(t *testing.T) string {
	db := pgtest.EmptyDatabase(t)
	role, _ := db.AsRole(t)
	exec(t, db, "GRANT pg_read_all_data, pg_write_all_data TO "+role)
	return role
}

func TestGooseScriptHasEachObjectOnce(t *testing.T) {
	t.Parallel()
	script := adoptScript(t)
	if lines := strings.Count(script, "\n"); lines > 3700 {
		t.Errorf("got %d lines, want at most 3,700", lines)
	}
	expected, err := schema.Expected()
	expect.NoError(t, err)
	for _, kind := range []string{schema.KindFunction, schema.KindTable, schema.KindView, schema.KindTrigger, schema.KindIndex} {
		objects := slices.DeleteFunc(slices.Clone(expected.Objects), func(o schema.Object) bool { return o.Kind != kind })
		definition := regexp.MustCompile(`(?m)^ *CREATE (OR REPLACE |UNIQUE |UNLOGGED |CONSTRAINT )?` + strings.ToUpper(kind))
		expect.Equal(t, "definitions of kind "+kind, len(definition.FindAllString(script, -1)), len(objects))
	}
}

func compareGooseScripts(t *testing.T, setup ...string) {
	stepwise := pgtest.EmptyDatabase(t)
	db := pgtest.EmptyDatabase(t)
	exec(t, stepwise, setup...)
	exec(t, db, setup...)
	for _, direction := range []string{"up", "down"} {
		expect.NoError(t, withGoose(t, stepwise.URL, migrations.StepwiseGoose(), direction))
		expect.NoError(t, withGoose(t, db.URL, adoptScript(t), direction))
		assertCatalog(t, contents(t, stepwise), contents(t, db))
	}
}

func TestGooseScriptEqualsTheSteps(t *testing.T) {
	t.Parallel()
	compareGooseScripts(t, append(teamTable(), "GRANT SELECT, INSERT ON events.outbox TO "+predefinedMember(t))...)
}

func TestGooseScriptEqualsTheStepsElsewhere(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	role := predefinedMember(t)
	for name, setup := range map[string][]string{
		"an empty database":  nil,
		"default privileges": {"ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO " + role, "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC"},
		"no poller":          {"CREATE SCHEMA events", specification, insert},
		"more than 256 MB": append(teamTable(), "ALTER TABLE events.outbox SET (fillfactor = 10, vacuum_truncate = off)",
			`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'filler', gen_random_uuid(), 'Placed', to_jsonb(repeat('x', 500)) FROM generate_series(1, 33000)`,
			"DELETE FROM events.outbox WHERE aggregate_type = 'filler'"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compareGooseScripts(t, setup...)
		})
	}
}

func TestGooseScriptResumesAfterEachStatement(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	predefinedMember(t)
	script := adoptScript(t)
	upSection, _, _ := strings.Cut(script, "-- +goose Down")
	for name, setup := range map[string][]string{"an empty database": nil, "a team's table": teamTable()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			whole := pgtest.EmptyDatabase(t)
			db := pgtest.EmptyDatabase(t)
			exec(t, whole, setup...)
			exec(t, db, setup...)
			expect.NoError(t, withGoose(t, whole.URL, script, "up"))

			// Each run gets one statement further.
			for _, end := range regexp.MustCompile(`StatementEnd\n|DROP INDEX .*\n`).FindAllStringIndex(upSection, -1) {
				expect.Error(t, withGoose(t, db.URL, script[:end[1]]+"SELECT 1 / 0;\n", "up"), "division by zero")
			}
			const change = "SELECT events.outbox_set_notify('always')"
			exec(t, whole, change)
			exec(t, db, change)
			expect.NoError(t, withGoose(t, db.URL, script, "up"))
			assertCatalog(t, contents(t, whole), contents(t, db))
		})
	}
}

// A team can replace its applied file with a new one, and a rollback can bring the old one back.
func TestGooseScriptsUndoEachOther(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := specified(t)
	before := contents(t, db)
	scripts := []string{migrations.StepwiseGoose(), adoptScript(t)}
	for range scripts {
		expect.NoError(t, withGoose(t, db.URL, scripts[0], "up"))
		expect.NoError(t, withGoose(t, db.URL, scripts[1], "up"))
		expect.NoError(t, withGoose(t, db.URL, scripts[1], "down"))
		assertCatalog(t, before, contents(t, db))
		slices.Reverse(scripts)
	}
}

// While a rollback waits for a publisher, it must hold no lock that the publisher's triggers need.
func TestGooseRollbackLetsAPublisherFinish(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{"one file": adoptScript(t), "steps": migrations.StepwiseGoose()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := specified(t)
			expect.NoError(t, withGoose(t, db.URL, script, "up"))
			publisher := db.Connect(t)
			_, err := publisher.Exec(t.Context(), "BEGIN; LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE")
			expect.NoError(t, err)
			patient := strings.ReplaceAll(script, "'300ms'", "'1min'")
			result := make(chan error, 1)
			go func() { result <- withGoose(t, db.URL, patient, "down") }()
			eventually(t, db, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
			_, err = publisher.Exec(t.Context(), "SET LOCAL lock_timeout = '1ms';"+insert+"; COMMIT")
			expect.NoError(t, err)
			expect.NoError(t, <-result)
		})
	}
}

func TestGooseScriptRefuses(t *testing.T) {
	t.Parallel()
	db := specified(t)
	for _, c := range []struct{ setup, direction, says string }{
		{"CREATE FUNCTION events.cancel(TEXT) RETURNS BOOLEAN RETURN true", "up", "events.cancel(text) already exists"},
		{scriptOf(t, migrations.FormatPlain, 0, 2), "up", "--from"},
		{insert, "down", "has version 2"},
	} {
		exec(t, db, c.setup)
		before := contents(t, db)
		expect.Error(t, withGoose(t, db.URL, adoptScript(t), c.direction), c.says)
		assertCatalog(t, before, contents(t, db))
	}
}
