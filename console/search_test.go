package console_test

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

const (
	ofKim     = `payload = '{"version": 1, "data": {"name": "kimberly"}, "metadata": {"correlation_id": "cmVx=="}}', `
	kimSearch = "data=name%3Dkimberly"
)

// listedIDs returns the ids of the events in a list.
func listedIDs(body string) (ids []string) {
	for _, m := range regexp.MustCompile(`class="name"><a href="event\?id=(\d+)"`).FindAllStringSubmatch(body, -1) {
		ids = append(ids, m[1])
	}
	return ids
}

func TestSearchBox(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", ofKim+"published_at = now()")
	s.add(t, "Paid", `payload = '{"version": 1, "data": {}, "metadata": {"correlation_id": "Root=1-a"}}'`)
	if _, err := s.db.Pool.Exec(t.Context(), "SELECT events.publish('customer', 'a=17', 'Joined')"); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{" name=kimberly ": "1", "cmVx==": "1", "customer/a=17": "3"} {
		if got := listedIDs(s.shows(t, "events?find="+url.QueryEscape(text))); !slices.Equal(got, []string{want}) {
			t.Errorf("%q finds %v, want %s", text, got, want)
		}
	}
	for _, text := range []string{"customer 17", "a[0]=1", "name=<script>'", `"><script>`} {
		code, body := s.request(t, "GET", "events?find="+url.QueryEscape(text), nil)
		if code != http.StatusNotFound || !strings.Contains(body, `id="hints"`) || strings.Contains(body, "<script>") {
			t.Errorf("%q: %d %s", text, code, body)
		}
	}
	_, body := s.request(t, "GET", "events?find=Root%3D1-a", nil)
	s.shows(t, linkTo(t, element(t, body, emptyState), "correlation-id="), "event?id=2")
	for _, path := range []string{"events?data=name", "events?correlation-id=%00"} {
		if code, _ := s.request(t, "GET", path, nil); code != http.StatusBadRequest {
			t.Errorf("%s: %d", path, code)
		}
	}
}

func TestSearchIsAskedForAndLogged(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Payloads = console.PayloadsAsked })
	for range 26 {
		s.add(t, "Paid", ofKim+dead)
	}
	question := s.shows(t, "events?find=name%3Dkimberly&payload=search", emptyState)
	if listedIDs(question) != nil || s.log.Len() > 0 {
		t.Fatalf("it searched unasked: %s", question)
	}
	first := s.shows(t, linkTo(t, element(t, question, emptyState), "payload=search"))
	wantNumbers(t, first, pager, "25")
	second := s.shows(t, linkTo(t, first, "after="))
	wantNumbers(t, second, pager, "1")
	wantAbsent(t, second, "after=")
	if got := listedIDs(second); !slices.Equal(got, []string{"1"}) {
		t.Errorf("the second step finds %v", got)
	}
	log := s.log.String()
	if strings.Count(log, "payload_searched") != 2 || !strings.Contains(log, `"by":"ana","searched":1,"event_ids":[1]`) || strings.Contains(log, "kimberly") {
		t.Errorf("the log: %s", log)
	}
}

// If payloads are hidden, no route may reveal whether a guessed value is right.
func TestSearchRevealsNothingHidden(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Payloads = console.PayloadsHidden })
	s.add(t, "Paid", ofKim+dead)
	// This payload is not an envelope, so its "metadata" counts as hidden data.
	s.add(t, "Paid", `payload = '{"metadata": {"correlation_id": "kimberly"}}'`)
	for path, want := range map[string]int{
		"events?data=name%3D":                           http.StatusForbidden,
		"events?find=name%3D":                           http.StatusForbidden,
		"events?payload=search&data=&data=name%3D":      http.StatusForbidden,
		"events?state=dead&after=9&data=name%3D":        http.StatusForbidden,
		"events?correlation-id=cmVx%3D%3D&data=name%3D": http.StatusForbidden,
		"events?correlation-id=":                        http.StatusOK,
		"events?find=":                                  http.StatusNotFound,
		"confirm?do=retry&state=dead&data=name%3D":      http.StatusBadRequest,
	} {
		answer := func(guess string) string {
			code, body := s.request(t, "GET", path+guess, nil)
			if code != want {
				t.Errorf("%s%s: %d, want %d", path, guess, code, want)
			}
			_, content, _ := strings.Cut(body, "<main")
			return strings.ReplaceAll(content, guess, "")
		}
		if right := answer("kimberly"); right != answer("benjamin") {
			t.Errorf("%s confirms a guess: %s", path, right)
		}
	}
	s.shows(t, "event?id=1", "cmVx==")
	s.shows(t, "events?find=cmVx%3D%3D", "event?id=1")
}

func TestActionOnSearchTakesOnlyItsMatches(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	match := s.add(t, "Paid", ofKim+dead)
	other := s.add(t, "Paid", dead)
	list := s.shows(t, "events?state=dead&"+kimSearch, `name="id" value="1"`)
	wantNumbers(t, list, listHead, "1")
	if strings.Contains(list, "confirm?") {
		t.Errorf("an action on all: %s", list)
	}
	if link := linkTo(t, list, "state=published"); !strings.Contains(link, kimSearch) {
		t.Errorf("a tab drops the search: %s", link)
	}
	for _, search := range []string{kimSearch, "correlation-id=x"} {
		if code, _ := s.request(t, "GET", "confirm?do=discard&state=dead&"+search, nil); code != http.StatusBadRequest {
			t.Errorf("an action on %s: %d", search, code)
		}
	}
	form := hidden(s.shows(t, "confirm?do=retry&id=1&"+kimSearch))
	form.Set("do", "retry")
	s.request(t, "POST", "act", form)
	if s.state(t, match) == states.Dead || s.state(t, other) != states.Dead {
		t.Errorf("the match is %s, and the other event %s", s.state(t, match), s.state(t, other))
	}
	var record string
	err := s.db.Pool.QueryRow(t.Context(), "SELECT a::text FROM events.outbox_action a").Scan(&record)
	if err != nil || strings.Contains(record+s.log.String(), "kimberly") {
		t.Errorf("%v: %s %s", err, record, &s.log)
	}
}

// addDeadForTwo adds an event that is a dead letter for two subscribers.
func (s *site) addDeadForTwo(t *testing.T) {
	t.Helper()
	s.add(t, "Paid", "published_at = now()")
	_, err := s.db.Pool.Exec(t.Context(), `INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('<b>');
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, name, aggregate_type, aggregate_id, false, 10, 'no', 'infinity' FROM events.outbox, events.outbox_subscriber`)
	if err != nil {
		t.Fatal(err)
	}
}

func TestListShowsItsSubscriber(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDeadForTwo(t)
	s.shows(t, "events?subscriber=mail", `<option value="mail" selected>`, `<option value="&lt;b&gt;">`, `class="filter-note"`)
	wantIn(t, s.shows(t, "events"), `class="why"`, "&lt;b&gt;: no", "mail")
	s.shows(t, "events?subscriber=mial&"+kimSearch, `role="alert"`)
	if got := hidden(s.shows(t, "events?state=dead&subscriber=mail")).Get("subscriber"); got != "mail" {
		t.Errorf("an action on selected events is for %q", got)
	}
}

// A scan fills its page. If it runs out of time, it claims nothing, and links to the rest.
func TestScansContinue(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	const last = 2*inspect.LookAtMost + 3
	s.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, published_at, payload)
		SELECT 'order', gen_random_uuid(), kind, now(), jsonb_build_object('kind', kind)
		FROM generate_series(1, $1::int) i,
			LATERAL (SELECT CASE i WHEN 1 THEN 'First' WHEN $1 THEN 'Last' ELSE 'Common' END AS kind) e
		ORDER BY i`, last)
	for path, want := range map[string][]string{
		"events?state=all&type=First":                    {"1"},
		"events?state=published&type=Last&order=oldest":  {fmt.Sprint(last)},
		"events?state=all&type=Last&before=1":            {fmt.Sprint(last)},
		"events?find=kind%3DFirst":                       {"1"},
		"events?state=all&type=None":                     nil,
		"events?state=all&correlation-id=none&type=Last": nil,
	} {
		s.hurried = false
		page := s.shows(t, path)
		if got := listedIDs(page); !slices.Equal(got, want) || want == nil && !strings.Contains(page, "Nothing matches") {
			t.Errorf("%s lists %v, want %v", path, got, want)
		}

		s.hurried = true
		page = s.shows(t, path, "Nothing found", "Search further")
		for listedIDs(page) == nil && strings.Contains(page, "Search further") {
			page = s.shows(t, html.UnescapeString(searchFurther.FindStringSubmatch(page)[1]))
		}
		if got := listedIDs(page); !slices.Equal(got, want) {
			t.Errorf("in several requests, %s lists %v, want %v", path, got, want)
		}
	}
}

var searchFurther = regexp.MustCompile(`href="([^"]+)">Search further`)
