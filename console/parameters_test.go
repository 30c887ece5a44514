package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestARepeatedParameterIsNotDroppedInSilence(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", dead)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
	wantRefusal := func(path, text string) {
		t.Helper()
		code, body := s.request(t, "GET", path, nil)
		if code != http.StatusBadRequest || !strings.Contains(body, text) {
			t.Errorf("%s: status %d, want a refusal with %q", path, code, text)
		}
	}

	for name, value := range map[string]string{
		"state": "dead", "type": "Paid", "aggregate": "", "subscriber": "mail",
		"error-contains": "422", "older-than": "0", "newer-than": "1h",
	} {
		v := url.Values{"state": {"dead"}}
		v[name] = []string{value, value}
		s.shows(t, "confirm?do=retry&"+v.Encode(), "Retry 1 event")
		s.shows(t, "events?"+v.Encode(), "confirm?")

		v.Add(name, "other")
		message := "“" + name + "” has several values"
		wantRefusal("confirm?do=retry&"+v.Encode(), message)
		wantAbsent(t, s.shows(t, "events?"+v.Encode(), message, "event?id=1"), "confirm?", `name="do"`)
	}

	class := linkTo(t, s.shows(t, "subscriber?name=mail"), "422 no")
	wantAbsent(t, s.shows(t, class+"&subscriber=sms", "several values"), "confirm?")
	s.shows(t, "scheduled?key-prefix=a&key-prefix=b", "several values")
	s.shows(t, "catalogue?subscriber=mail&subscriber=sms", "several values")
	wantRefusal("replay?subscriber=mail&subscriber=sms", "several values")
	wantRefusal("confirm?do=discard&state=dead&type=A;type=B", "Invalid link")
	s.refuses(t, url.Values{"do": {"pause"}, "subscriber": {"mail", "sms"}}, http.StatusBadRequest, "several values")
	s.refuses(t, url.Values{"do": {"retry"}, "id": {"1", "2"}}, http.StatusBadRequest, "several values")
	s.wantRow(t, recordedActions, "0")
}
