package inspect_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestShow(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	blocking := fixture.AddEvent(t, db, 1, fixture.IsRetrying)
	id := fixture.AddEvent(t, db, 1, fixture.IsPending)
	fixture.AddEvent(t, db, 1, fixture.IsPublished)
	fixture.AddEvent(t, db, 1, fixture.IsDead)
	fixture.AddEvent(t, db, 2, fixture.IsPending)

	d, err := inspect.Show(t.Context(), db.Pool, id)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Held || d.BlockedBy != blocking || d.LaterWaiting != 0 ||
		d.LaterPublished != 1 || len(d.LackedBy) != 0 {
		t.Errorf("unexpected detail: %+v", d)
	}
	if !strings.Contains(string(d.Payload), "12345678901234567890") {
		t.Errorf("payload %s: a digit is lost", d.Payload)
	}
	d, err = inspect.Show(t.Context(), db.Pool, blocking)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Retrying || d.BlockedBy != 0 || d.LaterWaiting != 1 || d.NextRetryAt == nil ||
		d.LastError != "no route" || d.RetryCount != 1 {
		t.Errorf("unexpected detail: %+v", d)
	}
	if _, err := inspect.Show(t.Context(), db.Pool, 4711); !errors.Is(err, inspect.ErrNotFound) {
		t.Errorf("an unknown id: %v", err)
	}

	db.Exec(t, "UPDATE events.outbox SET occurred_at = '-infinity' WHERE id = $1", id)
	if d, err := inspect.Show(t.Context(), db.Pool, id); err != nil || !d.OccurredAt.IsZero() {
		t.Errorf("occurred at -infinity: %+v, %v", d, err)
	}
}

func TestShowSaysWhichSubscribersLackAnEvent(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	first := fixture.AddEvent(t, db, 1, fixture.IsPublished)
	second := fixture.AddEvent(t, db, 1, fixture.IsPublished)
	third := fixture.AddEvent(t, db, 1, fixture.IsPublished)
	fixture.AddOwedRow(t, db, first, "crm", fixture.OwedDead)
	fixture.AddOwedRow(t, db, first, "mail", fixture.OwedRetrying)
	fixture.AddOwedRow(t, db, second, "audit", fixture.OwedWaiting)
	// A failure in another aggregate must not show up.
	fixture.AddOwedRow(t, db, fixture.AddEvent(t, db, 2, fixture.IsPublished), "other", fixture.OwedRetrying)

	d, err := inspect.Show(t.Context(), db.Pool, first)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Dead || len(d.LackedBy) != 2 {
		t.Fatalf("%+v", d)
	}
	crm, err := json.Marshal(d.LackedBy[0])
	want := `{"subscriber":"crm","state":"dead","attempts":0,"retry_count":10,"last_error":"Connection refused","next_retry_at":null}`
	if err != nil || string(crm) != want {
		t.Errorf("got %s, error %v", crm, err)
	}
	mail := d.LackedBy[1]
	if mail.Subscriber != "mail" || mail.State != states.Retrying || mail.RetryCount != 2 ||
		mail.NextRetryAt == nil || mail.LaterWaiting != 2 {
		t.Errorf("%+v", mail)
	}

	d, err = inspect.Show(t.Context(), db.Pool, third)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Held || len(d.LackedBy) != 2 || d.LackedBy[0].Behind != second || d.LackedBy[1].Behind != first {
		t.Errorf("unexpected detail: %+v", d)
	}
}
