package console_test

import (
	"html"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
)

// rowOf returns the row of a subscriber on an event's page.
func rowOf(t *testing.T, page, subscriber string) string {
	t.Helper()
	_, row, found := strings.Cut(page, `<li data-subscriber="`+html.EscapeString(subscriber)+`">`)
	if !found {
		t.Fatalf("no row for %s: %s", subscriber, page)
	}
	row, _, _ = strings.Cut(row, "</li>")
	return row
}

func TestEventPageAnswersForEachSubscriber(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	const hostile = `a&id=2"><script>`
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns)
		VALUES ($1, '{*}', '{%}'), ('b', '{*}', '{%}'), ('mail', '{Paid}', '{Paid}'), ('search', '{Odd}', '{Odd}')`, hostile)
	s.add(t, "Paid", `published_at = now(), payload = '{"version": 1, "data": {}, "metadata": {"correlation_id": "r&1"}}'`)
	s.add(t, "Paid", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, f.name, aggregate_type, aggregate_id, f.name = 'b', 1, 'error of ' || f.name, now() + f.delay::interval
		FROM events.outbox, (VALUES ($1, '2 h'), ('b', '1 h')) f (name, delay) WHERE id = 1`, hostile)
	s.db.Exec(t, `INSERT INTO events.outbox_attempt VALUES
		(1, 'b', now(), 1, '502', NULL, true), (1, 'b', now() + '1 s', 1, 'panic: no', '</pre><script>', false)`)

	page := s.shows(t, "event?id=1", `href="events?find=r%261"`, "used no attempt", "Attempt 1 failed", "&lt;/pre&gt;&lt;script&gt;")
	for subscriber, want := range map[string]string{hostile: "error of a", "b": "Dead-letter to unblock 1 event…", "mail": "Delivered", "search": "Not subscribed"} {
		if row := rowOf(t, page, subscriber); !strings.Contains(row, want) {
			t.Errorf("want %q in %s", want, row)
		}
	}
	for _, absent := range []string{"<script>", "Attempt 2"} {
		if strings.Contains(page, absent) {
			t.Errorf("the page has %q", absent)
		}
	}
	if strings.Index(page, "Next attempt of b") > strings.Index(page, "Next attempt of a") {
		t.Error("the later attempt comes first")
	}

	retry := hidden(rowOf(t, page, "b"))
	retry.Set("do", "retry")
	s.submit(t, retry)
	s.wantRow(t, owedStates, hostile+":later b:due")
	pass := regexp.MustCompile(`href="(confirm[^"]+)"`).FindStringSubmatch(rowOf(t, page, hostile))[1]
	s.shows(t, html.UnescapeString(pass), "Paid 1 for "+html.EscapeString(hostile))
}

func TestEventWithoutASubscriberOffersNoRetry(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Odd", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_owed SELECT id, '', aggregate_type, aggregate_id, false, 10, 'no subscriber', 'infinity' FROM events.outbox`)
	if page := s.shows(t, "event?id=1", "Nobody subscribes", ">outbox run</code>", "Discard…"); strings.Contains(page, "Retry") {
		t.Errorf("a retry would leave the event alone: %s", page)
	}
}

func TestEventPageShowsEffects(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	cause, err := admin.Show(t.Context(), s.db.Pool, s.add(t, "Paid", ""))
	if err != nil {
		t.Fatal(err)
	}
	s.db.Exec(t, "SELECT events.publish('mail', 1, 'MailSent', causation_id => $1)", cause.PublicID.String())
	s.shows(t, "event?id=1", "Causation chain", "MailSent")
}

func TestEventPageAfterACrashLostAnAttempt(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns, retry_schedule)
		VALUES ('mail', '{*}', '{%}', '{"attempts": 5}')`)
	s.add(t, "Paid", "retry_count = 2, last_error = 'no', next_retry_at = now()")
	s.db.Exec(t, "INSERT INTO events.outbox_attempt VALUES (1, 'mail', now(), 1, 'no')")
	s.shows(t, "event?id=1", "2 attempts failed, 3 attempts left", "not all attempts are recorded")

	s.db.Exec(t, "UPDATE events.outbox SET published_at = now(), next_retry_at = NULL")
	s.shows(t, "event?id=1", "on attempt 3", "not all attempts are recorded")

	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 4, 'no', now() FROM events.outbox`)
	s.shows(t, "event?id=1", "4 attempts failed, 1 attempt left", "not all attempts are recorded")
}

func TestEventPageFoldsUnconcernedSubscribers(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns)
		VALUES ('mail', '{Paid}', '{Paid}'), ('search', '{Odd}', '{Odd}'), ('<b>', '{Odd}', '{Odd}')`)
	s.add(t, "Paid", "published_at = now()")
	page := s.shows(t, "event?id=1", `data-subscriber="mail"`, "Not subscribed: 2 subscribers", ">search</a>", ">&lt;b&gt;</a>")
	wantAbsent(t, page, `data-subscriber="search"`)
}

func TestBackticksOfUsersStayText(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "`Paid`<b>", "retry_count = 1, last_error = 'see `outbox status`<b>', next_retry_at = now() + '1 h'")
	for _, path := range []string{"", "events", "event?id=1", "confirm?do=retry&state=retrying"} {
		s.shows(t, path, "`Paid`&lt;b&gt;", "see `outbox status`&lt;b&gt;")
	}
}
