package actions_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// A filter selects the same deliveries as ids do, whatever the event's other deliveries are.
func TestFindUndelivered(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending, fixture.IsPending, fixture.IsPending, fixture.IsPending, ofOtherType)
	fixture.AddEvent(t, db, 2, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "a/a", "b/b")
	fixture.AddOwedFailure(t, db, "a/a", 1, fixture.OwedDead)
	fixture.AddOwedFailure(t, db, "a/a", 3, fixture.OwedRetrying)
	fixture.AddOwedFailure(t, db, "b/b", 2, fixture.OwedWaiting) // as a deploy queues it
	fixture.MarkHandled(t, db, "a/a", 2, 6)
	_, err := actions.Resend(t.Context(), db.Pool, []int64{6}, "a/a", actions.Order{})
	if err != nil {
		t.Fatal(err)
	}

	for state, want := range map[states.State]string{
		states.Unpublished: "[{1 b/b} {2 b/b} {3 a/a} {3 b/b} {4 a/a} {4 b/b} {5 } {6 a/a} {6 b/b}]",
		states.Pending:     "[{1 b/b} {2 b/b} {3 b/b} {4 b/b} {5 } {6 a/a} {6 b/b}]",
		states.Waiting:     "[{1 b/b} {2 b/b} {3 b/b} {4 b/b} {6 a/a} {6 b/b}]",
		states.Held:        "[{4 a/a}]",
		states.Retrying:    "[{3 a/a}]",
		states.InReplay:    "[{6 a/a}]",
	} {
		all, err := inspect.FindUndelivered(t.Context(), db.Pool, inspect.Filter{State: state})
		if err != nil || fmt.Sprint(all) != want {
			t.Errorf("%s: got %v, want %s: %v", state, all, want, err)
		}
		for _, subscriber := range []string{"a/a", "b/b"} {
			f := inspect.Filter{State: state, Subscriber: subscriber}
			own := slices.DeleteFunc(slices.Clone(all), func(p states.Part) bool { return p.Subscriber != subscriber })
			found, err := inspect.FindUndelivered(t.Context(), db.Pool, f)
			if err != nil || !slices.Equal(found, own) {
				t.Errorf("%s: got %v, want %v: %v", f, found, own, err)
			}
			for id := range int64(7) {
				matches := slices.Contains(own, states.Part{Event: id, Subscriber: subscriber})
				_, err := inspect.FindUndelivered(t.Context(), db.Pool, f, id)
				_, refused := errors.AsType[*inspect.StateError](err)
				if refused == matches {
					t.Errorf("%s, event %d: %v", f, id, err)
				}
				_, err = inspect.ChooseUndelivered(t.Context(), db.Pool, []int64{id}, subscriber)
				if state == states.Unpublished && matches != (err == nil) {
					t.Errorf("%s: ChooseUndelivered disagrees about event %d: %v", subscriber, id, err)
				}
			}
		}
	}

	for _, state := range []states.State{"", states.Dead, states.Published} {
		_, err := inspect.FindUndelivered(t.Context(), db.Pool, inspect.Filter{State: state})
		if err == nil {
			t.Errorf("the state %q was accepted", state)
		}
	}
	_, err = inspect.FindStopped(t.Context(), db.Pool, uuid.New(), inspect.Filter{})
	if !errors.Is(err, inspect.ErrNoAction) {
		t.Errorf("an unknown action: %v", err)
	}
}

// The event that a withdrawn retry has blocked can be withdrawn afterwards.
func TestWithdrawInSeveralTransactions(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsRetrying, fixture.IsPending, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "mail")
	for _, id := range []int64{1, 2} {
		withdraw(t, db.Pool, states.Part{Event: id, Subscriber: "mail"})
	}
	if got := fmt.Sprint(fixture.EventStates(t, db)); got != "map[1:dead 2:dead 3:pending]" {
		t.Error(got)
	}
}

// A retry leaves the error of a dropped type in place, and a deploy revives dead letters by it.
func TestWithdrawARetryOfADroppedType(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "mail")
	fixture.AddOwedFailure(t, db, "mail", 1, fixture.OwedRetrying)
	_, err := db.Pool.Exec(t.Context(), "UPDATE events.outbox_owed SET last_error = $1", roster.Unwanted)
	if err != nil {
		t.Fatal(err)
	}
	withdraw(t, db.Pool, states.Part{Event: 1, Subscriber: "mail"})

	revive := eventsdb.FollowTypesParams{Subscriber: "mail", Ids: []int64{1}, Patterns: []string{"%"}, Reason: roster.Unwanted}
	err = eventsdb.New(db.Pool).FollowTypes(t.Context(), revive)
	if err != nil {
		t.Fatal(err)
	}
	found, err := inspect.Find(t.Context(), db.Pool, inspect.Filter{State: states.InWithdrawal})
	if got := fmt.Sprint(found); err != nil || got != "[{1 mail}]" {
		t.Errorf("got the withdrawn deliveries %s, want [{1 mail}]: %v", got, err)
	}
}

// An expansion of a replay that ends at the withdrawn event must not lose the events after it.
func TestWithdrawBesideAReplay(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished, fixture.IsPublished, fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "mail")
	fixture.AddOwedRow(t, db, 1, "mail", fixture.OwedWaiting)
	expand := func() {
		conn := db.Connect(t)
		_, err := conn.Exec(t.Context(), "SET lock_timeout = '5s'")
		if err == nil {
			_, err = eventsdb.New(conn).ExpandOnward(t.Context(), eventsdb.ExpandOnwardParams{Subscriber: "mail", Most: 1})
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	tx, err := db.Connect(t).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	withdraw(t, tx, states.Part{Event: 2, Subscriber: "mail"})
	expand()
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	expand()
	assertOwedRows(t, db, "1 mail", "2 mail dead", "3 mail")
}

// A delivery that a worker records during the withdrawal does not become a dead letter.
func TestWithdrawBesideAWorker(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "shop/mail", "shop/other")
	worker := db.Connect(t)
	_, err := worker.Exec(t.Context(), "BEGIN; INSERT INTO events.outbox_mark VALUES ('shop/mail', 0, set_bit(0::bit(1024), 1, 1))")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		withdraw(t, db.Pool, states.Part{Event: 1, Subscriber: "shop/mail"}, states.Part{Event: 2, Subscriber: "shop/mail"})
	}()
	fixture.WaitUntil(t, "the withdrawal waits", func() bool {
		return fixture.QueryValue[bool](t, db, "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")
	})
	_, err = worker.Exec(t.Context(), "COMMIT")
	if err != nil {
		t.Error(err)
	}
	<-ended
	assertOwedRows(t, db, "2 shop/mail dead")
	if got := fixture.QueryValue[string](t, db, "SELECT string_agg(name, ' ') FROM events.outbox_subscriber WHERE erasures > 0"); got != "shop/mail" {
		t.Errorf("%s must read the queued events again", got)
	}
}

// withdraw checks that exactly one of parts becomes a dead letter.
func withdraw(t *testing.T, db transaction.DB, parts ...states.Part) {
	t.Helper()
	done, err := actions.Withdraw(t.Context(), db, parts, actions.WithdrawOptions{})
	if err != nil || done.Parts != 1 {
		t.Errorf("withdrew %d of %v, want 1: %v", done.Parts, parts, err)
	}
}
