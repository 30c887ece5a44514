package tooltest

import (
	"os"
	"testing"

	"github.com/golang-migrate/migrate/v4"
	migratepgx "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

func newGolangMigrate(t *testing.T, db *pgtest.DB, dir string) *migrate.Migrate {
	t.Helper()
	source, err := iofs.New(os.DirFS(dir), ".")
	if err != nil {
		t.Fatal(err)
	}
	driver, err := migratepgx.WithInstance(stdlib.OpenDB(*config(t, db)), &migratepgx.Config{})
	if err != nil {
		t.Fatal(err)
	}
	tool, err := migrate.NewWithInstance("iofs", source, "pgx5", driver)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = tool.Close() })
	return tool
}

func golangMigrateUp(t *testing.T, db *pgtest.DB, dir string) {
	t.Helper()
	if err := newGolangMigrate(t, db, dir).Up(); err != nil {
		t.Fatal(err)
	}
}

// golangMigrateTeam returns the database and the folder of a team that has made the table with
// golang-migrate.
func golangMigrateTeam(t *testing.T) (db *pgtest.DB, dir string) {
	t.Helper()
	db = pgtest.EmptyDatabase(t)
	dir = t.TempDir()
	writeFile(t, dir, "000007_table.up.sql", specification(t))
	golangMigrateUp(t, db, dir)
	fill(t, db)
	return db, dir
}

func TestGolangMigrate(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()

	t.Run("the script makes the schema in an empty database", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		dir := t.TempDir()
		writeScript(t, dir, "000001_outbox.up.sql", migrations.FormatPlain, 0, migrations.Latest)
		golangMigrateUp(t, db, dir)
		requireCurrent(t, db)
	})

	t.Run("a file per step upgrades the schema", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		dir := t.TempDir()
		writeScript(t, dir, "000001_outbox.up.sql", migrations.FormatPlain, 0, 8)
		golangMigrateUp(t, db, dir)
		writeSteps(t, dir, migrations.FormatPlain, 8, migrations.Latest)
		whilePublishing(t, db, func() { golangMigrateUp(t, db, dir) })
		requireCurrent(t, db)
	})

	t.Run("a file per step adopts a table while publishers go on, and gives it back", func(t *testing.T) {
		t.Parallel()
		db, dir := golangMigrateTeam(t)
		writeSteps(t, dir, migrations.FormatPlain, 0, migrations.Latest)
		whilePublishing(t, db, func() {
			golangMigrateUp(t, db, dir)
			requireAdopted(t, db)
			if err := newGolangMigrate(t, db, dir).Migrate(7); err != nil {
				t.Fatal(err)
			}
		})
		requireBareTable(t, db)
	})

	t.Run("the script adopts a table with rows", func(t *testing.T) {
		t.Parallel()
		db, dir := golangMigrateTeam(t)
		writeScript(t, dir, "000008_outbox.up.sql", migrations.FormatPlain, 0, migrations.Latest)
		whilePublishing(t, db, func() { golangMigrateUp(t, db, dir) })
		requireAdopted(t, db)
	})
}
