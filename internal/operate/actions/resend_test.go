package actions_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestResend(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	got := make(chan string, 100)
	handle := func(name string) outbox.HandlerFunc {
		return func(_ context.Context, e *outbox.Event) error {
			got <- name + " " + e.Type
			return nil
		}
	}
	fixture.RunWorker(t, db, map[string]outbox.HandlerFunc{"crm": handle("crm"), "mail": handle("mail")})
	id := fixture.Publish(t, db, "Placed", uuid.New())
	fixture.WaitUntil(t, "the event is published", func() bool { return fixture.EventStates(t, db)[id] == states.Published && len(got) == 2 })
	<-got
	<-got

	done, err := actions.Resend(t.Context(), db.Pool, []int64{id, 4711}, "mail", actions.Order{By: "ana"})
	if err != nil || done.Parts != 1 {
		t.Fatalf("got %+v, error %v", done, err)
	}
	if name := <-got; name != "mail Placed" {
		t.Error(name)
	}
	fixture.WaitUntil(t, "the action is over", func() bool {
		p, err := inspect.Follow(t.Context(), db.Pool, done.Action)
		if err != nil || p.By != "ana" || p.Events != 1 {
			t.Fatalf("got %+v, error %v", p, err)
		}
		return p.Published == 1
	})
	done, err = actions.Resend(t.Context(), db.Pool, []int64{id}, "", actions.Order{})
	if err != nil || done.Parts != 2 {
		t.Errorf("to all: %+v, %v", done, err)
	}
	if _, err := actions.Resend(t.Context(), db.Pool, []int64{id}, "none", actions.Order{}); err == nil {
		t.Error("Resend accepted an unknown subscriber")
	}
	if _, err := inspect.Follow(t.Context(), db.Pool, uuid.New()); !errors.Is(err, inspect.ErrNoAction) {
		t.Error(err)
	}
}

func TestResendPartsReachesOnlyTheReceiversThatWereFound(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	release := make(chan struct{})
	fixture.RunWorker(t, db, map[string]outbox.HandlerFunc{
		"mail": func(context.Context, *outbox.Event) error { return nil },
		"ledger": func(context.Context, *outbox.Event) error {
			select {
			case <-release:
			case <-t.Context().Done():
			}
			return nil
		},
	})
	id := fixture.Publish(t, db, "Placed", uuid.New())
	receivers := func() []states.Part {
		parts, err := actions.FindReceivers(t.Context(), db.Pool, []int64{id, id, 4711}, "")
		if err != nil {
			t.Fatal(err)
		}
		return parts
	}
	confirmed := []states.Part{{Event: id, Subscriber: "mail"}}
	fixture.WaitUntil(t, "only mail has handled the event", func() bool { return slices.Equal(receivers(), confirmed) })

	unhandled := []states.Part{{Event: id, Subscriber: "ledger"}, {Event: id}, {Event: 4711, Subscriber: "mail"}}
	done, err := actions.ResendParts(t.Context(), db.Pool, unhandled, actions.Order{})
	if err != nil || done.Parts != 0 {
		t.Errorf("deliveries that nobody has handled: got %+v, error %v", done, err)
	}

	close(release)
	fixture.WaitUntil(t, "both have handled the event", func() bool { return len(receivers()) == 2 })
	done, err = actions.ResendParts(t.Context(), db.Pool, confirmed, actions.Order{})
	if err != nil || done.Parts != 1 {
		t.Errorf("the confirmed delivery: got %+v, error %v", done, err)
	}
}
