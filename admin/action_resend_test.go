package admin_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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
	runWorker(t, db, map[string]outbox.HandlerFunc{"crm": handle("crm"), "mail": handle("mail")})
	id := publish(t, db, "Placed", uuid.New())
	waitUntil(t, "the event is published", func() bool { return eventStates(t, db)[id] == admin.Published && len(got) == 2 })
	<-got
	<-got

	done, err := admin.Resend(t.Context(), db.Pool, []int64{id, 4711}, "mail", admin.Order{By: "ana"})
	if err != nil || done.Parts != 1 {
		t.Fatalf("got %+v, error %v", done, err)
	}
	if name := <-got; name != "mail Placed" {
		t.Error(name)
	}
	waitUntil(t, "the action is over", func() bool {
		p, err := admin.Follow(t.Context(), db.Pool, done.Action)
		if err != nil || p.By != "ana" || p.Events != 1 {
			t.Fatalf("got %+v, error %v", p, err)
		}
		return p.Published == 1
	})
	done, err = admin.Resend(t.Context(), db.Pool, []int64{id}, "", admin.Order{})
	if err != nil || done.Parts != 2 {
		t.Errorf("to all: %+v, %v", done, err)
	}
	if _, err := admin.Resend(t.Context(), db.Pool, []int64{id}, "none", admin.Order{}); err == nil {
		t.Error("Resend accepted an unknown subscriber")
	}
	if _, err := admin.Follow(t.Context(), db.Pool, uuid.New()); !errors.Is(err, admin.ErrNoAction) {
		t.Error(err)
	}
}

func TestResendPartsReachesOnlyTheReceiversThatWereFound(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	release := make(chan struct{})
	runWorker(t, db, map[string]outbox.HandlerFunc{
		"mail": func(context.Context, *outbox.Event) error { return nil },
		"ledger": func(context.Context, *outbox.Event) error {
			select {
			case <-release:
			case <-t.Context().Done():
			}
			return nil
		},
	})
	id := publish(t, db, "Placed", uuid.New())
	receivers := func() []admin.Part {
		parts, err := admin.FindReceivers(t.Context(), db.Pool, []int64{id, id, 4711}, "")
		if err != nil {
			t.Fatal(err)
		}
		return parts
	}
	confirmed := []admin.Part{{Event: id, Subscriber: "mail"}}
	waitUntil(t, "only mail has handled the event", func() bool { return slices.Equal(receivers(), confirmed) })

	unhandled := []admin.Part{{Event: id, Subscriber: "ledger"}, {Event: id}, {Event: 4711, Subscriber: "mail"}}
	done, err := admin.ResendParts(t.Context(), db.Pool, unhandled, admin.Order{})
	if err != nil || done.Parts != 0 {
		t.Errorf("deliveries that nobody has handled: got %+v, error %v", done, err)
	}

	close(release)
	waitUntil(t, "both have handled the event", func() bool { return len(receivers()) == 2 })
	done, err = admin.ResendParts(t.Context(), db.Pool, confirmed, admin.Order{})
	if err != nil || done.Parts != 1 {
		t.Errorf("the confirmed delivery: got %+v, error %v", done, err)
	}
}
