package admin_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestShow(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	blocking := addEvent(t, db, 1, isRetrying)
	id := addEvent(t, db, 1, isPending)
	addEvent(t, db, 1, isPublished)
	addEvent(t, db, 1, isDead)
	addEvent(t, db, 2, isPending)

	d, err := admin.Show(t.Context(), db.Pool, id)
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
	d, err = admin.Show(t.Context(), db.Pool, blocking)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Retrying || d.BlockedBy != 0 || d.LaterWaiting != 1 || d.NextRetryAt == nil ||
		d.LastError != "no route" || d.RetryCount != 1 {
		t.Errorf("unexpected detail: %+v", d)
	}
	if _, err := admin.Show(t.Context(), db.Pool, 4711); !errors.Is(err, admin.ErrNotFound) {
		t.Errorf("an unknown id: %v", err)
	}

	exec(t, db, "UPDATE events.outbox SET occurred_at = '-infinity' WHERE id = $1", id)
	if d, err := admin.Show(t.Context(), db.Pool, id); err != nil || !d.OccurredAt.IsZero() {
		t.Errorf("occurred at -infinity: %+v, %v", d, err)
	}
}

func TestShowSaysWhichSubscribersLackAnEvent(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	first := addEvent(t, db, 1, isPublished)
	second := addEvent(t, db, 1, isPublished)
	third := addEvent(t, db, 1, isPublished)
	addOwedRow(t, db, first, "crm", owedDead)
	addOwedRow(t, db, first, "mail", owedRetrying)
	addOwedRow(t, db, second, "audit", owedWaiting)
	// A failure in another aggregate must not show up.
	addOwedRow(t, db, addEvent(t, db, 2, isPublished), "other", owedRetrying)

	d, err := admin.Show(t.Context(), db.Pool, first)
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

	d, err = admin.Show(t.Context(), db.Pool, third)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != states.Held || len(d.LackedBy) != 2 || d.LackedBy[0].Behind != second || d.LackedBy[1].Behind != first {
		t.Errorf("unexpected detail: %+v", d)
	}
}
