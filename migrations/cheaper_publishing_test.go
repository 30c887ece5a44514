package migrations_test

import (
	"errors"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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
