package outboxtest

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// DB is a test's own database.
type DB struct {
	// Pool opens up to 16 connections on demand. It is closed when the test ends.
	*pgxpool.Pool
	// URL is the connection URL, for code that opens its own connections, such as gorm.
	URL string
}

// New returns a fresh database with the outbox schema. The database is dropped when the test ends.
//
// migrate creates the service's own tables, and may be nil. It runs once per test binary, and each
// test gets a copy of the result. A closure that captures variables runs on every call instead,
// because it may behave differently each time.
//
// migrate first runs on a database that already has the outbox. If it fails there, it runs again on
// an empty database, so it may create the events schema or the outbox itself. If both runs fail,
// the test reports both errors. If migrate creates an older outbox schema than the library needs,
// the test shows the `outbox migrate sql --from` command that prints the missing steps.
func New(t testing.TB, migrate func(ctx context.Context, databaseURL string) error) *DB {
	t.Helper()
	t.Cleanup(testdb.HideVariables())
	server, err := testdb.Shared()
	if err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	db := server.New(t, migrate)
	return &DB{db.Pool, db.URL}
}
