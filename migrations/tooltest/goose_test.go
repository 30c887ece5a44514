package tooltest

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

func newGoose(t *testing.T, db *pgtest.DB, dir string) *goose.Provider {
	t.Helper()
	conn := stdlib.OpenDB(*config(t, db))
	t.Cleanup(func() { _ = conn.Close() })
	provider, err := goose.NewProvider(goose.DialectPostgres, conn, os.DirFS(dir))
	if err != nil {
		t.Fatal(err)
	}
	return provider
}

func gooseUp(t *testing.T, db *pgtest.DB, dir string) {
	t.Helper()
	if _, err := newGoose(t, db, dir).Up(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func gooseDownTo(t *testing.T, db *pgtest.DB, dir string, version int64) {
	t.Helper()
	if _, err := newGoose(t, db, dir).DownTo(t.Context(), version); err != nil {
		t.Fatal(err)
	}
}

// gooseTeam returns the database and the folder of a team that has made the table with goose.
func gooseTeam(t *testing.T) (db *pgtest.DB, dir string) {
	t.Helper()
	db = pgtest.EmptyDatabase(t)
	dir = t.TempDir()
	writeFile(t, dir, "20240301120000_table.sql", "-- +goose Up\n"+specification(t))
	gooseUp(t, db, dir)
	fill(t, db)
	return db, dir
}

func TestGoose(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	ways := map[string]func(t *testing.T, dir string){
		"one file": func(t *testing.T, dir string) {
			writeScript(t, dir, "20250101000000_outbox.sql", migrations.FormatGoose, 0, migrations.Latest)
		},
		"a file per step": func(t *testing.T, dir string) { writeSteps(t, dir, migrations.FormatGoose, 0, migrations.Latest) },
		"one file, and another for an upgrade": func(t *testing.T, dir string) {
			writeScript(t, dir, "20250101000000_outbox.sql", migrations.FormatGoose, 0, 8)
			writeScript(t, dir, "20250201000000_outbox.sql", migrations.FormatGoose, 8, migrations.Latest)
		},
	}
	for name, write := range ways {
		t.Run(name+" makes the schema in an empty database", func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			dir := t.TempDir()
			write(t, dir)
			gooseUp(t, db, dir)
			requireCurrent(t, db)
			if query[bool](t, db, "SELECT adopted FROM events.outbox_meta") {
				t.Error("a new table counts as adopted")
			}
		})
		t.Run(name+" adopts a table while publishers go on, and gives it back", func(t *testing.T) {
			t.Parallel()
			db, dir := gooseTeam(t)
			write(t, dir)
			whilePublishing(t, db, func() {
				gooseUp(t, db, dir)
				requireAdopted(t, db)
				gooseDownTo(t, db, dir, 20240301120000)
			})
			requireBareTable(t, db)
		})
	}
}

// The newest step stands in for that of a later release, so the test first takes it back.
func TestGooseUpgradesANewSchema(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	const previous = migrations.Latest - 1
	for name, write := range map[string]func(t *testing.T, dir string){
		"one file": func(t *testing.T, dir string) {
			writeScript(t, dir, "00002_outbox.sql", migrations.FormatGoose, previous, migrations.Latest)
		},
		"a file per step": func(t *testing.T, dir string) {
			writeSteps(t, dir, migrations.FormatGoose, previous, migrations.Latest)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			dir := t.TempDir()
			writeScript(t, dir, "00001_outbox.sql", migrations.FormatGooseNew, 0, migrations.Latest)
			gooseUp(t, db, dir)
			write(t, dir)
			db.Exec(t, "INSERT INTO goose_db_version (version_id, is_applied) VALUES (2, true)")
			gooseDownTo(t, db, dir, 1)
			if version := query[int](t, db, "SELECT events.outbox_schema_version()"); version != previous {
				t.Fatalf("version %d, want %d", version, previous)
			}
			gooseUp(t, db, dir)
			requireCurrent(t, db)
		})
	}
}

func TestGooseRunsOneFileAgainAfterAFailure(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	db, dir := gooseTeam(t)
	writeScript(t, dir, "20250101000000_outbox.sql", migrations.FormatGoose, 0, migrations.Latest)
	db.Exec(t, "CREATE TABLE events.outbox_attempt ()") // step 14 makes this table
	_, err := newGoose(t, db, dir).Up(t.Context())
	if err == nil || !strings.Contains(err.Error(), "outbox_attempt") {
		t.Fatalf("the first run: %v", err)
	}
	db.Exec(t, "DROP TABLE events.outbox_attempt")
	gooseUp(t, db, dir)
	requireAdopted(t, db)
}

func TestGooseTriesOneFileAgainWhileTheTableIsLocked(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	db, dir := gooseTeam(t)
	writeScript(t, dir, "20250101000000_outbox.sql", migrations.FormatGoose, 0, migrations.Latest)
	tx, err := db.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if _, err := tx.Exec(t.Context(), insert); err != nil {
		t.Fatal(err)
	}

	provider := newGoose(t, db, dir)
	result := make(chan error, 1)
	go func() {
		_, err := provider.Up(t.Context())
		result <- err
	}()
	pgtest.Eventually(t, func() error {
		const pausing = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"
		return db.Pool.QueryRow(t.Context(), pausing).Scan()
	})
	db.Exec(t, insert)
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-result; err != nil {
		t.Fatal(err)
	}
	requireAdopted(t, db)
}
