package admin_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
)

// beginHook is a pool that calls a function before each transaction.
type beginHook struct {
	*pgxpool.Pool
	before func()
}

func (h beginHook) Begin(ctx context.Context) (pgx.Tx, error) {
	h.before()
	return h.Pool.Begin(ctx)
}

func TestFindTakesATransactionForEachPage(t *testing.T) {
	t.Parallel()
	db := databaseWithEvents(t, isDead, isPending, isDead, isDead, isPublished, isDead, isDead)
	dead := admin.Filter{State: admin.Dead}
	oldest, err := admin.FindInPages(t.Context(), db.Pool, dead, 3, 2)
	if want := []admin.Part{{Event: 1}, {Event: 3}, {Event: 4}}; err != nil || !slices.Equal(oldest, want) {
		t.Errorf("found %v (%v), want %v", oldest, err, want)
	}

	// Events that are added after the first page must not extend the search.
	transactions := 0
	growing := beginHook{db.Pool, func() {
		transactions++
		if transactions > 1 {
			addEvent(t, db, 1, isDead)
			addEvent(t, db, 1, isDead)
		}
	}}
	all, err := admin.FindInPages(t.Context(), growing, dead, 100, 2)
	want := []admin.Part{{Event: 1}, {Event: 3}, {Event: 4}, {Event: 6}, {Event: 7}}
	if err != nil || !slices.Equal(all, want) || transactions != 3 {
		t.Errorf("found %v in %d transactions (%v), want %v in 3", all, transactions, err, want)
	}
}
