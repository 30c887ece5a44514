package migrations_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// A worker has written an owed row, and needs events.outbox while migration 30 waits for that row's
// table. The migration must give way, because a deadlock could fail the worker.
func TestUpOf30BesideAWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 29)
	worker := db.Connect(t)
	_, err := worker.Exec(t.Context(), "BEGIN; LOCK events.outbox_owed IN ROW EXCLUSIVE MODE")
	expect.NoError(t, err)
	target := config(t, db)
	ended := make(chan error, 1)
	go func() { ended <- migrations.Up(t.Context(), target, nil) }()

	_, err = worker.Exec(t.Context(), "SET LOCAL statement_timeout = '1min';"+pgtest.AwaitWaiter+
		"LOCK events.outbox IN ROW EXCLUSIVE MODE; COMMIT")
	expect.NoError(t, errors.Join(err, <-ended))
}

// The build of the index reads the whole table. An open publisher stands for a long build here.
func TestDownOf30LetsPublishersPass(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 30)
	open := db.Connect(t)
	_, err := open.Exec(t.Context(), "BEGIN;"+insert)
	expect.NoError(t, err)
	target := config(t, db)
	ended := make(chan error, 1)
	go func() {
		_, err := migrations.Down(t.Context(), target)
		ended <- err
	}()

	_, err = open.Exec(t.Context(), "SET LOCAL statement_timeout = '1min';"+pgtest.AwaitWaiter)
	expect.NoError(t, err)
	exec(t, db, "BEGIN; LOCK events.outbox IN ROW EXCLUSIVE MODE NOWAIT;"+insert+"; COMMIT")
	_, err = open.Exec(t.Context(), "COMMIT")
	expect.NoError(t, errors.Join(err, <-ended))
}

// One publisher has published, and then waits for a row. The row's holder publishes meanwhile, and
// waits behind the migration. None of them is a long transaction, so the migration tries again.
func TestMigration30BesidePublishersThatShareARow(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 29)
	exec(t, db, "CREATE TABLE orders AS SELECT 1 AS id")
	const update = "UPDATE orders SET id = 1;"
	migration := db.Connect(t)
	publishesFirst := db.Connect(t)
	updatesFirst := db.Connect(t)
	ended := make(chan error, 3)
	run := func(conn *pgx.Conn, sql string) {
		_, err := conn.Exec(t.Context(), sql)
		ended <- err
	}
	run(publishesFirst, "BEGIN;"+insert)
	run(updatesFirst, "BEGIN; SET LOCAL statement_timeout = '1min';"+update)
	expect.NoError(t, errors.Join(<-ended, <-ended))

	script, err := migrations.Script(migrations.FormatPlain, 29, 30)
	expect.NoError(t, err)
	go run(migration, script)
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", migration.PgConn().PID()).Scan()
	})
	go run(publishesFirst, update+"COMMIT")
	go run(updatesFirst, insert+"; COMMIT")
	expect.NoError(t, errors.Join(<-ended, <-ended, <-ended))
}

// Alembic runs all revisions in one transaction, and an earlier one can publish.
func TestUpOf30InATransactionThatHasPublished(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 29)
	script, err := migrations.Script(migrations.FormatPlain, 29, 30)
	expect.NoError(t, err)
	conn := db.Connect(t)
	_, err = conn.Exec(t.Context(), "BEGIN; SET CONSTRAINTS ALL IMMEDIATE;"+insert+";"+script+"ROLLBACK")
	expect.NoError(t, err)
	_, err = conn.Exec(t.Context(), "BEGIN;"+insert+";"+script+insert+"; COMMIT")
	expect.NoError(t, err)
	expect.Equal(t, "the events", query[int](t, db, "SELECT count(*) FROM events.outbox"), 2)
}
