package console_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/status"
)

func TestResendWhileAnotherSubscriberIsBehind(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 2 {
		s.add(t, "Placed", "published_at = NULL")
	}
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, since) VALUES ('mail', '-infinity'), ('other', '-infinity');
		INSERT INTO events.outbox_mark VALUES ('mail', 0, B'01'::bit(1024))`)
	s.shows(t, "event?id=1", "do=resend")
	if strings.Contains(s.shows(t, "event?id=2"), "do=resend") {
		t.Error("the page offers to resend an event that nobody has")
	}
}

// addMixedGroups adds three events of an order. The first is a dead letter for subscribers a and
// b, and is being retried for c. The group "search" is down.
func (s *site) addMixedGroups(t *testing.T) {
	t.Helper()
	for range 3 {
		s.add(t, "Placed", "published_at = now()")
	}
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('a'), ('b'), ('c'), ('d');
		INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('search/index', 'search', '-infinity');
		INSERT INTO events.outbox_owed SELECT id, s, aggregate_type, aggregate_id, s = 'c', 1, '500', CASE s WHEN 'c' THEN now() ELSE 'infinity' END
		FROM events.outbox, unnest('{a,b,c}'::text[]) s WHERE id = 1;
		INSERT INTO events.outbox_attempt VALUES (1, 'c', now(), 1, '500')`)
}

func TestPagesAgree(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addMixedGroups(t)
	s.shows(t, "", problemOf(status.ProblemDown), "outbox group forget search", "(unnamed)")
	page := s.shows(t, "event?id=1")
	wantIn(t, page, summary, "a, b", " c")
	wantNumbers(t, page, summary, "2")
	wantNumbers(t, rowOf(t, page, "c"), "do=pass", "2")
	wantIn(t, page, `data-subscriber="d"`, "icon warn")
	wantIn(t, page, `data-subscriber="search/index"`, "icon pending")
	wantNumbers(t, s.shows(t, "events?state=pending", emptyState), `href="events?state=held"`, "2")
	wantNumbers(t, s.shows(t, "events?state=held"), listHead, "2")
	page = s.shows(t, "events?state=dead")
	wantNumbers(t, page, `href="events?state=dead"`, "2")
	wantNumbers(t, page, listHead, "1", "2")

	s.db.Exec(t, "DELETE FROM events.outbox_owed; DELETE FROM events.outbox_subscriber WHERE group_name <> ''")
	page = s.shows(t, "event?id=1")
	wantNumbers(t, page, timeline, "1")
	if strings.Contains(textOf(element(t, page, timeline)), "2") {
		t.Error("published_at is shown as the time of the second attempt")
	}
}
