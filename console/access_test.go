package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
)

func nameInHeader(r *http.Request) string { return r.Header.Get("X-User") }

// retryForm returns a form that retries all dead letters.
func retryForm(t *testing.T, s *site) url.Values {
	t.Helper()
	return hidden(s.shows(t, "confirm?do=retry&state=dead"))
}

func TestStrangersGetNothing(t *testing.T) {
	t.Parallel()
	operators := open(t, nil)
	id := operators.add(t, "Paid", dead)
	form := retryForm(t, operators)
	before := operators.state(t, id)
	for name, c := range map[string]struct {
		user           func(*http.Request) string
		declared       bool
		status, logged int
	}{
		"neither setting":            {nil, false, http.StatusServiceUnavailable, 1},
		"no name":                    {nameInHeader, false, http.StatusForbidden, 0},
		"no name, and a declaration": {nameInHeader, true, http.StatusForbidden, 0},
	} {
		s := openOn(t, operators.db, func(cfg *console.Config) {
			cfg.User = c.user
			cfg.CallersAuthenticated = c.declared
			cfg.Label = "production"
		})
		for _, path := range []string{
			"", "event?id=1", "events?state=dead", "events?data=secret%3D42", "subscriber?name=mail", "failures", "scheduled",
			"catalogue", "replay", "confirm?do=retry&state=dead", "act", "withdrawal", "action", "console.css", "no/page",
		} {
			for _, method := range []string{"GET", "HEAD", "POST", "DELETE"} {
				// Nobody has checked this password.
				code, body := s.request(t, method, path, form, "Authorization", "Basic YW5hOng=")
				if code != c.status || strings.Contains(body, "production") || strings.Contains(body, "secret") {
					t.Errorf("%s: %s %s got %d, want %d and no data: %s", name, method, path, code, c.status, body)
				}
			}
		}
		if got := strings.Count(s.log.String(), "CallersAuthenticated"); got != c.logged {
			t.Errorf("%s: the log names the cure %d times, want %d:\n%s", name, got, c.logged, &s.log)
		}
	}
	if got := operators.state(t, id); got != before {
		t.Errorf("the event is %s, want it still %s", got, before)
	}
}

func TestAdmittedUsersAreRecorded(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		user     func(*http.Request) string
		declared bool
		header   []string
	}{
		"kim":        {nameInHeader, false, []string{"X-User", "kim"}},
		"lee":        {nameInHeader, true, []string{"X-User", "lee", "Authorization", "Basic YW5hOng="}},
		"ana":        {nil, true, []string{"Authorization", "Basic YW5hOng="}},
		"127.0.0.1:": {nil, true, nil},
	} {
		operators := open(t, nil)
		operators.add(t, "Paid", dead)
		s := openOn(t, operators.db, func(cfg *console.Config) {
			cfg.User = c.user
			cfg.CallersAuthenticated = c.declared
		})
		if code, body := s.request(t, "POST", "act", retryForm(t, operators), c.header...); code != http.StatusOK {
			t.Fatalf("%s: the action got %d: %s", want, code, body)
		}
		var got string
		err := s.db.Pool.QueryRow(t.Context(), "SELECT operator FROM events.outbox_action").Scan(&got)
		if err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("the action is by %q, want %q (%v)", got, want, err)
		}
	}
}
