package console_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

// submit posts a form, and fails the test unless the resulting page loads and contains each text in
// want.
func (s *site) submit(t *testing.T, form url.Values, want ...string) string {
	t.Helper()
	code, body := s.request(t, "POST", "act", form)
	if code != http.StatusOK {
		t.Fatalf("%v: status %d: %s", form, code, body)
	}
	for _, text := range want {
		if !strings.Contains(body, text) {
			t.Errorf("the page after %v does not have %q: %s", form, text, body)
		}
	}
	return body
}

// wantRow fails unless a query returns the text want.
func (s *site) wantRow(t *testing.T, sql, want string) {
	t.Helper()
	var got string
	if err := s.db.Pool.QueryRow(t.Context(), "SELECT COALESCE(("+sql+")::text, '')").Scan(&got); err != nil {
		t.Fatal(err)
	}
	if got != want {
		t.Errorf("got %q, want %q from %s", got, want, sql)
	}
}

const owedStates = `SELECT string_agg(subscriber || ':' || CASE WHEN next_retry_at = 'infinity' THEN 'dead'
	WHEN next_retry_at > now() THEN 'later' ELSE 'due' END, ' ' ORDER BY subscriber) FROM events.outbox_owed`

// addFourFailures adds an event that is retrying for a and b, dead for c and d, and delivered to e
// and f.
func (s *site) addFourFailures(t *testing.T) {
	t.Helper()
	s.add(t, "Paid", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) SELECT unnest('{a,b,c,d,e,f}'::text[]);
		INSERT INTO events.outbox_owed
		SELECT id, s, aggregate_type, aggregate_id, false, 1, 'error of ' || s, CASE WHEN s < 'c' THEN now() + '1h' ELSE 'infinity' END
		FROM events.outbox, unnest('{a,b,c,d}'::text[]) s`)
}

func TestActionsOnOneDelivery(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addFourFailures(t)

	for _, step := range []struct{ query, subscriber, detail, after string }{
		{"do=pass", "b", "error of b", "a:later b:dead c:dead d:dead"},
		{"do=retry", "c", "error of c", "a:later b:dead c:due d:dead"},
		{"do=discard", "d", "error of d", "a:later b:dead c:due"},
		{"do=resend", "e", "outbox events resend 1 --subscriber e", "a:later b:dead c:due e:due"},
	} {
		page := s.shows(t, "confirm?id=1&"+step.query+"&subscriber="+step.subscriber, step.detail)
		wantIn(t, page, heading, "Paid 1", " "+step.subscriber)
		if strings.Contains(page, "error of a") {
			t.Errorf("%s shows the error of another subscriber", step.query)
		}
		s.submit(t, hidden(page))
		s.wantRow(t, owedStates, step.after)
	}

	s.submit(t, url.Values{"do": {"retry"}, "id": {"1"}, "subscriber": {"b"}})
	for verb, subscriber := range map[string]string{"retry": "f", "discard": "a", "resend": "a", "pass": "unknown"} {
		code, _ := s.request(t, "POST", "act", url.Values{"do": {verb}, "id": {"1"}, "subscriber": {subscriber}})
		if code != http.StatusConflict {
			t.Errorf("%s for %s: status %d", verb, subscriber, code)
		}
	}
	s.wantRow(t, owedStates, "a:later b:due c:due e:due")
}

func TestPassPendingEvent(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", "published_at = NULL")
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('a'), ('b')")
	s.shows(t, "event?id=1", "confirm?do=pass")
	page := s.shows(t, "confirm?id=1&do=pass&subscriber=b")
	wantIn(t, page, heading, "Paid 1", " b")
	s.submit(t, hidden(page))
	s.wantRow(t, owedStates, "b:dead")
	page = s.shows(t, "event?id=1")
	wantIn(t, page, timeline, "ana")
	wantAbsent(t, page, `<li class="fail">`)
}

// A row reader stores its failures in the event's own row, whether or not a named group exists too.
func TestActionsOnARowReader(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", retrying)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail')`)
	passAndRetry := func() {
		t.Helper()
		s.submit(t, hidden(s.shows(t, "confirm?do=pass&id=1&subscriber=mail", "Paid 1", "503 Service Unavailable")))
		s.wantRow(t, "SELECT next_retry_at FROM events.outbox", "infinity")
		s.submit(t, url.Values{"do": {"retry"}, "id": {"1"}, "subscriber": {"mail"}})
		s.wantRow(t, "SELECT next_retry_at <= now() FROM events.outbox", "true")
	}
	passAndRetry()

	s.db.Exec(t, `INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('search/index', 'search', '-infinity');
		INSERT INTO events.outbox_owed
		SELECT id, 'search/index', aggregate_type, aggregate_id, false, 1, 'index is full', now() + '1h' FROM events.outbox`)
	passAndRetry()
	s.wantRow(t, owedStates, "search/index:later")
	s.shows(t, "confirm?do=retry&id=1&subscriber=search/index", "index is full")
}

func TestConfirmationWarnsOfASharedFailure(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", dead)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('sms')`)
	wantIn(t, s.shows(t, "confirm?do=discard&id=1&subscriber=mail"), warning, "mail, sms")
}

func TestPassOfSeveralEventsSaysHowToGetThemBack(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", retrying)
	s.add(t, "Paid", retrying)
	result := s.submit(t, hidden(s.shows(t, "confirm?do=pass&state=retrying")))
	wantNumbers(t, result, heading, "2")
	s.wantRow(t, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'", "2")
	s.wantRow(t, "SELECT DISTINCT 'outbox dead retry --action ' || id FROM events.outbox_action", undoPattern.FindString(result))
}

// deadlineRecorder records the write deadline that a handler sets.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (r *deadlineRecorder) SetWriteDeadline(deadline time.Time) error {
	r.deadline = deadline
	return nil
}

func TestActionOverridesTheServersWriteTimeout(t *testing.T) {
	t.Parallel()
	w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
	open(t, nil).Config.Handler.ServeHTTP(w, httptest.NewRequest("POST", "/ops/outbox/act", nil))
	if w.deadline.IsZero() {
		t.Error("the action has set no deadline")
	}
}
