package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/pgtest"
	"github.com/outbox/outbox/migrations"
)

// With statistics of the catalog, the planner evaluates conditions in another order.
func TestCheckAfterAnalyze(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ANALYZE")
	if differences, err := migrations.Check(t.Context(), config(t, db)); err != nil || len(differences) > 0 {
		t.Errorf("Check: %v, %v", differences, err)
	}
}
