package console_test

import (
	"strings"
	"testing"
)

func TestResendWhileAnotherSubscriberIsBehind(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 2 {
		s.add(t, "Placed", "published_at = NULL")
	}
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, since) VALUES ('mail', '-infinity'), ('other', '-infinity');
		INSERT INTO events.outbox_mark VALUES ('mail', 0, B'01'::bit(1024))`)
	s.shows(t, "event?id=1", "Resend…")
	if strings.Contains(s.shows(t, "event?id=2"), "Resend…") {
		t.Error("the page offers to resend an event that nobody has")
	}
}

// The first event of an order is a dead letter for subscribers a and b, and is being retried for c.
// The group "search" is down.
func TestPagesAgree(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 3 {
		s.add(t, "Placed", "published_at = now()")
	}
	run := func(sql string) {
		t.Helper()
		if _, err := s.db.Pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	run(`INSERT INTO events.outbox_subscriber (name) VALUES ('a'), ('b'), ('c'), ('d');
		INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('search/index', 'search', '-infinity');
		INSERT INTO events.outbox_owed SELECT id, s, aggregate_type, aggregate_id, s = 'c', 1, '500', CASE s WHEN 'c' THEN now() ELSE 'infinity' END
		FROM events.outbox, unnest('{a,b,c}'::text[]) s WHERE id = 1;
		INSERT INTO events.outbox_attempt VALUES (1, 'c', now(), 1, '500')`)
	s.shows(t, "", "Group search is down", "outbox group forget search", "(unnamed)")
	page := s.shows(t, "event?id=1", "for a, b.", "Dead-letter to unblock 2 events", "For c, <strong>2 later events</strong>",
		`<strong>Unknown</strong>`, `<strong>Waiting</strong> <span class="muted">search/index has no worker`)
	if strings.Contains(page, "blocks no other") {
		t.Error("the page also says that nothing waits")
	}
	s.shows(t, "events?state=pending", "No event is pending", `Held <span class="muted">2<`)
	s.shows(t, "events?state=held", "<strong>2</strong> events match")
	s.shows(t, "events?state=dead", `Dead <span class="muted">2<`, "event matches, with 2 dead letters")

	run("DELETE FROM events.outbox_owed; DELETE FROM events.outbox_subscriber WHERE group_name <> ''")
	if page := s.shows(t, "event?id=1", "Attempt 1 failed"); strings.Contains(page, "on attempt 2") {
		t.Error("published_at is shown as the time of the second attempt")
	}
}
