package admin_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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

func TestChoose(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	deadForAll := addEvent(t, db, 1, isDead)
	part := addEvent(t, db, 2, isPublished)
	addOwedRow(t, db, part, "crm", owedDead)
	addOwedRow(t, db, part, "mail", owedRetrying)
	for _, c := range []struct {
		state      admin.State
		subscriber string
		ids        []int64
		want       []admin.Part
		wrong      string
	}{
		{
			state: admin.Dead,
			ids:   []int64{part, deadForAll, part},
			want:  []admin.Part{{Event: deadForAll}, {Event: part, Subscriber: "crm"}},
		},
		{state: admin.Retrying, ids: []int64{part}, want: []admin.Part{{Event: part, Subscriber: "mail"}}},
		{state: admin.Dead, subscriber: "crm", ids: []int64{part}, want: []admin.Part{{Event: part, Subscriber: "crm"}}},
		{state: admin.Dead, subscriber: "mail", ids: []int64{part}, wrong: `is not dead for subscriber "mail"`},
		{state: admin.Dead, subscriber: "crm", ids: []int64{deadForAll}, wrong: `is not dead for subscriber "crm"`},
		{state: admin.Retrying, ids: []int64{deadForAll, part}, wrong: "is dead, not retrying"},
	} {
		got, err := admin.Choose(t.Context(), db.Pool, c.ids, c.state, c.subscriber)
		_, refused := errors.AsType[*admin.StateError](err)
		if !slices.Equal(got, c.want) || refused != (c.wrong != "") || refused && !strings.Contains(err.Error(), c.wrong) {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
	}
}
