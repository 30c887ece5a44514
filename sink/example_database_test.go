package sink_test

import (
	"github.com/outbox/outbox/internal/lab/testrig/exampletest"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// exampleDatabase returns a new, migrated database on the test server, and a function to drop it.
func exampleDatabase() (db *pgtest.DB, drop func()) {
	t := exampletest.New()
	return pgtest.Database(t), t.Close
}
