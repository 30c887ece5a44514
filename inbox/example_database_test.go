package inbox_test

import (
	"context"
	"log"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// exampleDatabase returns a new, migrated database on the test server, and a function to drop it.
func exampleDatabase() (db *pgtest.DB, drop func()) {
	t := &exampleTB{}
	return pgtest.Database(t), func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			cleanup()
		}
	}
}

// exampleTB provides the parts of testing.TB that pgtest needs, since an example has no *testing.T.
type exampleTB struct {
	testing.TB
	cleanups []func()
}

func (t *exampleTB) Helper()                           {}
func (t *exampleTB) Context() context.Context          { return context.Background() }
func (t *exampleTB) Cleanup(f func())                  { t.cleanups = append(t.cleanups, f) }
func (t *exampleTB) Errorf(format string, args ...any) { log.Panicf(format, args...) }
func (t *exampleTB) Fatalf(format string, args ...any) { log.Panicf(format, args...) }
