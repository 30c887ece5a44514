package console_test

import (
	"html"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
)

// tick selects events in the list at path, presses a button, and returns the confirmation page.
func (s *site) tick(t *testing.T, path, verb string, ids ...string) string {
	t.Helper()
	_, list, _ := strings.Cut(s.shows(t, path), `<form class="list"`)
	form := hidden(list)
	form.Set("do", verb)
	form["id"] = ids
	return s.shows(t, "confirm?"+form.Encode())
}

func wantWayBack(t *testing.T, page, want string) {
	t.Helper()
	if got := wayBack(t, page); got != want {
		t.Errorf("the way back leads to %s, want %s", got, want)
	}
}

func TestConfirmationLeadsBackToItsList(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 5 {
		s.add(t, "Junk", dead)
	}
	const list = "events?newer-than=1h&order=oldest&state=dead&type=Junk"
	const page = list + "&after=0&discarded=3&aggregate="

	retry := s.tick(t, page, "retry", "1", "2", "3", "4")
	wantWayBack(t, retry, list)
	wantIn(t, retry, `class="more"`, `href="`+html.EscapeString(list)+`"`)
	wantNumbers(t, retry, `class="more"`, "1")
	wantWayBack(t, s.tick(t, page, "discard", "1", "2"), list)
	wantWayBack(t, s.tick(t, page, "discard", "1"), list)

	all := s.shows(t, linkTo(t, s.shows(t, page), "do=retry"))
	wantNumbers(t, all, heading, "5")
	wantWayBack(t, all, list)

	wantWayBack(t, s.shows(t, "confirm?do=retry&id=1"), "event?id=1")
	wantWayBack(t, s.shows(t, "confirm?do=retry&id=1&id=2"), "events?")
}

func TestActionKeepsTheFilterOfItsList(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for _, eventType := range []string{"Junk", "Junk", "Junk", "Paid"} {
		s.add(t, eventType, dead)
	}
	wantListed := func(body string, want ...string) {
		t.Helper()
		if got := listedIDs(body); !slices.Equal(got, want) {
			t.Errorf("the list has %v, want %v", got, want)
		}
	}

	form := hidden(s.tick(t, "events?state=dead&type=Junk", "discard", "1", "2"))
	form.Set("typed", "2")
	result := s.submit(t, form)
	wantNumbers(t, result, notice, "2")
	wantListed(result, "3")
	_, repeated := s.request(t, "POST", "act", form)
	wantWayBack(t, repeated, "events?state=dead&type=Junk")

	s.add(t, "Junk", retrying)
	s.add(t, "Junk", retrying)
	wantWayBack(t, s.submit(t, hidden(s.shows(t, "confirm?do=pass&state=retrying&type=Junk"))), "events?state=withdrawn&type=Junk")
}

func TestActionReturnsToASearchWithoutRecordingIt(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Payloads = console.PayloadsAsked })
	s.add(t, "Paid", ofKim+dead)
	s.add(t, "Paid", ofKim+dead)
	s.add(t, "Paid", dead)
	const search = "events?data=name%3Dkimberly&payload=search&state=dead"

	question := s.tick(t, search, "discard", "1")
	wantWayBack(t, question, search)
	if got := listedIDs(s.submit(t, hidden(question))); !slices.Equal(got, []string{"2"}) {
		t.Errorf("the list has %v", got)
	}
	s.wantRow(t, "SELECT bool_or(a::text LIKE '%kimberly%') FROM events.outbox_action a", "false")
	if strings.Contains(s.log.String(), "kimberly") {
		t.Errorf("the log: %s", &s.log)
	}
}

func TestAnInvalidWayBackLeadsToTheEvents(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for _, list := range []string{"https://example.invalid/", "//example.invalid", "../x", "%zz", "a\r\nb", "find=1&id=1&id=2"} {
		s.add(t, "Paid", dead)
		question := s.shows(t, "confirm?do=discard&state=dead&list="+url.QueryEscape(list))
		wantWayBack(t, question, "events?")
		form := hidden(question)
		form.Set("list", list)
		wantNumbers(t, s.submit(t, form), notice, "1")
	}
}
