// Package outboxtest is for the tests of services that use the outbox: a real PostgreSQL for each
// test, what was published, and a worker that delivers it without waiting.
//
//	func TestPlacingAnOrder(t *testing.T) {
//		db := outboxtest.New(t, shop.Migrate)
//		if err := shop.New(db.Pool).Place(t.Context(), 7, 4200); err != nil {
//			t.Fatal(err)
//		}
//		outboxtest.RequirePublished(t, db, shop.OrderPlaced, 7, shop.Order{Total: 4200})
//	}
//
// No other set-up is needed. The first test finds an installed PostgreSQL, and starts it on a
// private socket. If none is installed, one is downloaded from conda-forge or by apt. The server
// ends with the test binary. Each test gets a database of its own, so tests can be parallel.
//
// With OUTBOX_TEST_DATABASE_URL set (a postgres:// URL of a role that may create databases),
// databases are made on that server instead. A test binary leaves its templates there, and the next
// one drops them.
package outboxtest

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// DB is a test's own database.
type DB struct {
	// Pool connects on demand. It is closed when the test ends.
	*pgxpool.Pool
	// URL is the database's address, for anything that connects by itself, such as gorm.
	URL string
}

// New returns a database with the schema of the outbox. It is dropped when the test ends.
//
// migrate makes the service's own tables; nil makes none. It runs once in a test binary, and each
// test gets a copy of the result. A function that captures variables runs for each call, because it
// can do something else each time.
//
// migrate first gets a database that has the outbox. If it fails there, it gets an empty one, so it
// may make schema events or the outbox itself. If it fails on both, the test shows both errors.
func New(t testing.TB, migrate func(ctx context.Context, databaseURL string) error) *DB {
	t.Helper()
	server, err := testdb.Shared()
	if err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	db := server.New(t, migrate)
	return &DB{db.Pool, db.URL}
}
