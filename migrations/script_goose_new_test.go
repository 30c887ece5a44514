package migrations_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/pressly/goose/v3"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/outboxtest"
)

func withGooseNew(t *testing.T, url string, direction string) error {
	t.Helper()
	return withGoose(t, url, scriptOf(t, migrations.FormatGooseNew, 0, migrations.Latest), direction)
}

// withGoose runs a file's Up or Down section with goose, which keeps no version table here.
func withGoose(t *testing.T, url, script, direction string) error {
	t.Helper()
	db, err := goose.OpenDBWithDriver("pgx", url)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	folder := fstest.MapFS{"00001_outbox.sql": {Data: []byte(script)}}
	provider, err := goose.NewProvider(goose.DialectPostgres, db, folder, goose.WithDisableVersioning(true))
	if err != nil {
		t.Fatal(err)
	}
	if direction == "down" {
		_, err = provider.Down(t.Context())
	} else {
		_, err = provider.Up(t.Context())
	}
	return err
}

func mustGooseNew(t *testing.T, url string, direction string) {
	t.Helper()
	if err := withGooseNew(t, url, direction); err != nil {
		t.Fatalf("goose %s: %v", direction, err)
	}
}

// ownObjects are a team's objects in schema events, with names like those of Outbox.
const ownObjects = `CREATE SCHEMA events;
	CREATE TABLE events.outbox_notes AS SELECT 1 AS note;
	CREATE VIEW events.outbox_report AS TABLE events.outbox_notes;
	CREATE FUNCTION events.outbox_size() RETURNS INT RETURN 1;
	CREATE FUNCTION events.publish(note INT) RETURNS INT RETURN 1`

func TestGooseNewUpDownUp(t *testing.T) {
	t.Parallel()
	migrated := pgtest.EmptyDatabase(t)
	role, _ := migrated.AsRole(t)
	// The schema's grants depend on whether these roles have a member, which other tests change.
	exec(t, migrated, "GRANT pg_read_all_data, pg_write_all_data TO "+role)
	setup := []string{ownObjects, "ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT ON TABLES TO " + role}
	exec(t, migrated, setup...)
	before := contents(t, migrated)
	migrateWithoutRecord(t, migrated, migrations.Latest)
	want := contents(t, migrated)

	for name, address := range map[string]func(*testing.T, *pgtest.DB) string{
		"directly":          func(_ *testing.T, db *pgtest.DB) string { return db.URL },
		"through PgBouncer": func(t *testing.T, db *pgtest.DB) string { return db.PgBouncer(t).URL },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			exec(t, db, setup...)
			url := address(t, db)
			for _, mode := range migrations.NotifyModes {
				mustGooseNew(t, url, "up")
				assertCatalog(t, want, contents(t, db))
				exec(t, db, insert, fmt.Sprintf("SELECT events.outbox_set_notify('%s')", mode))
				giveUpEvents(t, db)
				mustGooseNew(t, url, "down")
				assertCatalog(t, before, contents(t, db))
			}
		})
	}
}

func TestGooseNewRefuses(t *testing.T) {
	t.Parallel()
	const table = "CREATE SCHEMA events;"
	current := scriptOf(t, migrations.FormatPlain, 0, migrations.Latest)
	older := scriptOf(t, migrations.FormatPlain, 0, 25)
	for name, c := range map[string]struct{ setup, direction, says string }{
		"a team's table":     {table + specification, "up", "outbox migrate sql --format goose,"},
		"an older schema":    {older, "up", "--format goose"},
		"the current schema": {current, "up", "DROP SCHEMA events CASCADE"},

		"to drop another version":  {older, "down", "has version 25"},
		"to drop an adopted table": {table + specification + current, "down", "was adopted"},
		"to end protect":           {current + protect, "down", "outbox protect --off"},
		"to lose an event first":   {current + protect, "down", "undelivered events"},
		"to drop a team's view":    {current + "CREATE VIEW mine AS TABLE events.outbox", "down", "depend"},
		"to drop a team's foreign key": {
			current + "CREATE TABLE mine (id BIGINT REFERENCES events.outbox)", "down", "depend",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			exec(t, db, c.setup, insert)
			if name == "to end protect" { // That advice comes last, when nothing else refuses.
				exec(t, db, "UPDATE events.outbox SET published_at = now()")
			}
			before := contents(t, db)
			assertOneLine(t, withGooseNew(t, db.URL, c.direction), c.says)
			assertCatalog(t, before, contents(t, db))
		})
	}
}

func TestGooseNewHasNoSteps(t *testing.T) {
	t.Parallel()
	for _, versions := range [][2]int{{25, migrations.Latest}, {0, 25}, {24, 25}} {
		_, err := migrations.Script(migrations.FormatGooseNew, versions[0], versions[1])
		assertOneLine(t, err, "use --format goose")
	}
	dir := filepath.Join(t.TempDir(), "migrations")
	_, err := migrations.WriteFiles(dir, migrations.FormatGooseNew, 0, migrations.Latest)
	assertOneLine(t, err, "use --format goose")
	if _, err := os.Stat(dir); err == nil {
		t.Error("the folder was created")
	}

	short := strings.Count(scriptOf(t, migrations.FormatGooseNew, 0, migrations.Latest), "\n")
	stepwise := strings.Count(migrations.StepwiseGoose(), "\n")
	if short > stepwise/2 {
		t.Errorf("the file has %d lines, and the steps have %d", short, stepwise)
	}
}

func TestGooseNewInOutboxtest(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, func(_ context.Context, url string) error { return withGooseNew(t, url, "up") })
	if _, err := db.Pool.Exec(t.Context(), insert); err != nil {
		t.Fatal(err)
	}
	calls := 0
	outboxtest.Group("billing").Deliver(t, db, func(w *outbox.Worker) {
		err := w.Subscribe("Placed", "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
			calls++
			return nil
		}))
		if err != nil {
			t.Fatal(err)
		}
	})
	if calls != 1 {
		t.Errorf("%d calls, want 1", calls)
	}
}
