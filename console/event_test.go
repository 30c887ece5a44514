package console_test

import (
	"html"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/inspect"
)

const hostile = `a&id=2"><script>`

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

// addMixedOutcomes adds an event that two subscribers have failed, one has received, and one does
// not subscribe to.
func (s *site) addMixedOutcomes(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns)
		VALUES ($1, '{*}', '{%}'), ('b', '{*}', '{%}'), ('mail', '{Paid}', '{Paid}'), ('search', '{Odd}', '{Odd}')`, hostile)
	s.add(t, "Paid", `published_at = now(), payload = '{"version": 1, "data": {}, "metadata": {"correlation_id": "r&1"}}'`)
	s.add(t, "Paid", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, f.name, aggregate_type, aggregate_id, f.name = 'b', 1, 'error of ' || f.name, now() + f.delay::interval
		FROM events.outbox, (VALUES ($1, '2 h'), ('b', '1 h')) f (name, delay) WHERE id = 1`, hostile)
	s.db.Exec(t, `INSERT INTO events.outbox_attempt VALUES
		(1, 'b', now(), 1, '502', NULL, true), (1, 'b', now() + '1 s', 1, 'panic: no', '</pre><script>', false)`)
}

func TestEventPageAnswersForEachSubscriber(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addMixedOutcomes(t)

	page := s.shows(t, "event?id=1", `href="events?find=r%261"`, "&lt;/pre&gt;&lt;script&gt;")
	for subscriber, want := range map[string]string{hostile: "error of a", "b": "do=pass", "mail": "icon well", "search": "icon none"} {
		if row := rowOf(t, page, subscriber); !strings.Contains(row, want) {
			t.Errorf("want %q in %s", want, row)
		}
	}
	wantNumbers(t, rowOf(t, page, "b"), "do=pass", "1")
	wantAbsent(t, page, "<script>")
	steps := element(t, page, timeline)
	wantNumbers(t, steps, timeline, "1")
	wantAbsent(t, textOf(steps), " 2 ")                                          // The free call is no attempt.
	wantAbsent(t, element(t, steps, `class="next"`), html.EscapeString(hostile)) // Its attempt is the later one.

	retry := hidden(rowOf(t, page, "b"))
	retry.Set("do", "retry")
	s.submit(t, retry)
	s.wantRow(t, owedStates, hostile+":later b:due")
	pass := regexp.MustCompile(`href="(confirm[^"]+)"`).FindStringSubmatch(rowOf(t, page, hostile))[1]
	wantIn(t, s.shows(t, html.UnescapeString(pass)), heading, "Paid 1", html.EscapeString(hostile))
}

// addUnclaimed adds a dead letter whose type has no subscriber.
func (s *site) addUnclaimed(t *testing.T) {
	t.Helper()
	s.add(t, "Odd", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_owed SELECT id, '', aggregate_type, aggregate_id, false, 10, 'no subscriber', 'infinity' FROM events.outbox`)
}

func TestEventWithoutASubscriberOffersNoRetry(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addUnclaimed(t)
	if page := s.shows(t, "event?id=1", ">outbox run</code>", "do=discard"); strings.Contains(page, "do=retry") || strings.Contains(page, `value="retry"`) {
		t.Errorf("a retry would leave the event alone: %s", page)
	}
}

func (s *site) publicID(t *testing.T, id int64) string {
	t.Helper()
	d, err := inspect.Show(t.Context(), s.db.Pool, id)
	if err != nil {
		t.Fatal(err)
	}
	return d.PublicID.String()
}

func TestEventPageShowsEffects(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	cause := s.publicID(t, s.add(t, "Paid", ""))
	s.db.Exec(t, "SELECT events.publish('mail', 1, 'MailSent', causation_id => $1)", cause)
	s.shows(t, "event?id=1", `class="causes"`, "MailSent")
}

// addLostAttempt adds an event that has failed twice, with a record of only one attempt.
func (s *site) addLostAttempt(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns, retry_schedule)
		VALUES ('mail', '{*}', '{%}', '{"attempts": 5}')`)
	s.add(t, "Paid", "retry_count = 2, last_error = 'no', next_retry_at = now()")
	s.db.Exec(t, "INSERT INTO events.outbox_attempt VALUES (1, 'mail', now(), 1, 'no')")
}

func TestEventPageAfterACrashLostAnAttempt(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addLostAttempt(t)
	wantNumbers(t, s.shows(t, "event?id=1"), `class="answer"`, "2", "3")

	s.db.Exec(t, "UPDATE events.outbox SET published_at = now(), next_retry_at = NULL")
	wantNumbers(t, s.shows(t, "event?id=1"), timeline, "3")

	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 4, 'no', now() FROM events.outbox`)
	wantNumbers(t, s.shows(t, "event?id=1"), `class="answer"`, "4", "1")
}

// addUnconcerned adds an event to which only one of three subscribers subscribes.
func (s *site) addUnconcerned(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns)
		VALUES ('mail', '{Paid}', '{Paid}'), ('search', '{Odd}', '{Odd}'), ('<b>', '{Odd}', '{Odd}')`)
	s.add(t, "Paid", "published_at = now()")
}

func TestEventPageFoldsUnconcernedSubscribers(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addUnconcerned(t)
	page := s.shows(t, "event?id=1", `data-subscriber="mail"`, ">search</a>", ">&lt;b&gt;</a>")
	wantNumbers(t, page, `class="fold unconcerned"`, "2")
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

func TestDiscardedEventIsNotHeadedPublished(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDeadForTwo(t)
	s.submit(t, hidden(s.shows(t, "confirm?do=discard&id=1")))
	wantAbsent(t, s.shows(t, "event?id=1", `class="state discarded"`), "icon published")
}
