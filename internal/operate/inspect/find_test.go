package inspect_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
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
	db := fixture.DatabaseWithEvents(t, fixture.IsDead, fixture.IsPending, fixture.IsDead, fixture.IsDead, fixture.IsPublished, fixture.IsDead, fixture.IsDead)
	dead := inspect.Filter{State: states.Dead}
	oldest, err := inspect.FindInPages(t.Context(), db.Pool, dead, 3, 2)
	if want := []states.Part{{Event: 1}, {Event: 3}, {Event: 4}}; err != nil || !slices.Equal(oldest, want) {
		t.Errorf("found %v (%v), want %v", oldest, err, want)
	}

	// Events that are added after the first page must not extend the search.
	transactions := 0
	growing := beginHook{db.Pool, func() {
		transactions++
		if transactions > 1 {
			fixture.AddEvent(t, db, 1, fixture.IsDead)
			fixture.AddEvent(t, db, 1, fixture.IsDead)
		}
	}}
	all, err := inspect.FindInPages(t.Context(), growing, dead, 100, 2)
	want := []states.Part{{Event: 1}, {Event: 3}, {Event: 4}, {Event: 6}, {Event: 7}}
	if err != nil || !slices.Equal(all, want) || transactions != 3 {
		t.Errorf("found %v in %d transactions (%v), want %v in 3", all, transactions, err, want)
	}
}

func TestChoose(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	deadForAll := fixture.AddEvent(t, db, 1, fixture.IsDead)
	part := fixture.AddEvent(t, db, 2, fixture.IsPublished)
	fixture.AddOwedRow(t, db, part, "crm", fixture.OwedDead)
	fixture.AddOwedRow(t, db, part, "mail", fixture.OwedRetrying)
	for _, c := range []struct {
		state      states.State
		subscriber string
		ids        []int64
		want       []states.Part
		wrong      string
	}{
		{
			state: states.Dead,
			ids:   []int64{part, deadForAll, part},
			want:  []states.Part{{Event: deadForAll}, {Event: part, Subscriber: "crm"}},
		},
		{state: states.Retrying, ids: []int64{part}, want: []states.Part{{Event: part, Subscriber: "mail"}}},
		{state: states.Dead, subscriber: "crm", ids: []int64{part}, want: []states.Part{{Event: part, Subscriber: "crm"}}},
		{state: states.Dead, subscriber: "mail", ids: []int64{part}, wrong: `is not dead for subscriber "mail"`},
		{state: states.Dead, subscriber: "crm", ids: []int64{deadForAll}, wrong: `is not dead for subscriber "crm"`},
		{state: states.Retrying, ids: []int64{deadForAll, part}, wrong: "is dead, not retrying"},
	} {
		got, err := inspect.Choose(t.Context(), db.Pool, c.ids, c.state, c.subscriber)
		_, refused := errors.AsType[*inspect.StateError](err)
		if !slices.Equal(got, c.want) || refused != (c.wrong != "") || refused && !strings.Contains(err.Error(), c.wrong) {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
	}
}
