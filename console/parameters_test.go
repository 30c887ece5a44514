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
		wantNumbers(t, s.shows(t, "confirm?do=retry&"+v.Encode()), submitButton, "1")
		s.shows(t, "events?"+v.Encode(), "confirm?")

		v.Add(name, "other")
		quoted := "“" + name + "”"
		wantRefusal("confirm?do=retry&"+v.Encode(), quoted)
		wantAbsent(t, s.shows(t, "events?"+v.Encode(), conflict, quoted, "event?id=1"), "confirm?", `name="do"`)
	}

	class := linkTo(t, s.shows(t, "subscriber?name=mail"), "422 no")
	wantAbsent(t, s.shows(t, class+"&subscriber=sms", conflict), "confirm?")
	s.shows(t, "scheduled?key-prefix=a&key-prefix=b", conflict)
	s.shows(t, "catalogue?subscriber=mail&subscriber=sms", conflict)
	wantRefusal("replay?subscriber=mail&subscriber=sms", "“subscriber”")
	wantRefusal("confirm?do=discard&state=dead&type=A;type=B", "semicolon")
	s.refuses(t, url.Values{"do": {"pause"}, "subscriber": {"mail", "sms"}}, http.StatusBadRequest, "“subscriber”")
	s.refuses(t, url.Values{"do": {"retry"}, "id": {"1", "2"}}, http.StatusBadRequest, "“id”")
	s.wantRow(t, recordedActions, "0")
}
