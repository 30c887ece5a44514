package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
)

func TestSubscriberAndScheduledPagesKeepTextAsText(t *testing.T) {
	t.Parallel()
	const (
		name = `-"'><script>alert(1)</script><img src=x> &do=x#%`
		text = name + "\n\u202e"
	)
	s := open(t, nil)
	s.addDelivered(t, text, 2)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ($1)`, name)
	s.db.Exec(t, `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ($2, '{}', '{}', '{}', ARRAY[$1])`, name, text)
	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, $1, aggregate_type, aggregate_id, false, 1, $2, 'infinity' FROM events.outbox WHERE id = 1`, name, text)
	s.db.Exec(t, `SELECT events.schedule($1::text, now(), $1::text, $1::text, $1::text, to_jsonb($1::text))`, text)
	s.db.Exec(t, `UPDATE events.outbox_scheduled SET retry_at = now(), last_error = key`)
	visit := func(path string, want ...string) string {
		t.Helper()
		page := s.shows(t, path, append(want, "&lt;script&gt;")...)
		wantAbsent(t, page, "<script>alert", "<img", "\u202e")
		return page
	}

	visit("catalogue")
	subscriber := visit(linkTo(t, visit(""), "&lt;script"))
	visit(linkTo(t, subscriber, "do=pause"), "outbox pause -- &#39;-")
	visit(linkTo(t, subscriber, "replay?"))
	visit("confirm?do=replay&since=1d&subscriber="+url.QueryEscape(name), `name="events" value="1"`)
	failures := visit(linkTo(t, subscriber, "<code>"))
	visit(linkTo(t, failures, "do=discard"))

	list := visit("scheduled?key-prefix=" + url.QueryEscape(name))
	scheduled := visit(linkTo(t, list, "&lt;script"))
	question := visit(linkTo(t, scheduled, "do=cancel"), "outbox scheduled cancel -- ")
	s.submit(t, hidden(question), emptyState)
}

// invalidRequests are for an outbox with the subscriber mail.
var invalidRequests = []struct {
	method, request string
	status          int
}{
	{"GET", "subscriber?name=%00", http.StatusNotFound},
	{"GET", "replay?subscriber=sms", http.StatusNotFound},
	{"GET", "confirm?do=replay&subscriber=mail&since=soon", http.StatusBadRequest},
	{"GET", "failures?subscriber=mail&state=all", http.StatusBadRequest},
	{"GET", "failures?subscriber=mail&state=dead&error-class=0", http.StatusNotFound},
	{"GET", "confirm?do=discard&subscriber=mail&state=retrying&error-class=0", http.StatusBadRequest},
	{"GET", "scheduled?key=none", http.StatusNotFound},
	{"GET", "scheduled?key-prefix=%ff", http.StatusBadRequest},
	{"GET", "scheduled?after=1,2,3,4", http.StatusBadRequest},
	{"POST", "act?do=cancel&key=a", http.StatusBadRequest},
	{"POST", "act?do=cancel&key=%2500", http.StatusBadRequest},
	{"POST", "act?do=replay&subscriber=mail&since=2020-01-01", http.StatusBadRequest},
	{"POST", "act?do=replay&subscriber=sms&since=2020-01-01&events=1&typed=1", http.StatusNotFound},
}

func TestInvalidParametersAreExplained(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail')`)
	for _, tt := range invalidRequests {
		address, err := url.Parse(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		code, page := s.request(t, tt.method, tt.request, address.Query())
		if code != tt.status || !strings.Contains(page, emptyState) {
			t.Errorf("%s: want status %d, got %d: %s", tt.request, tt.status, code, page)
		}
	}
}

func TestReadOnlyPagesOfferNoActions(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Actions = false })
	s.add(t, "Paid", dead)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', now());`+scheduleReminder)
	subscriber := s.shows(t, "subscriber?name=mail")
	for _, page := range []string{subscriber, s.shows(t, linkTo(t, subscriber, "422 no")), s.shows(t, reminderPage)} {
		wantAbsent(t, page, "confirm?", "replay?", `method="post"`)
	}
}
