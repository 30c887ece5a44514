package console_test

import (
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

func wantLink(t *testing.T, body, text, want string) {
	t.Helper()
	if got := hrefOf(t, body, text); got != want {
		t.Errorf("%q leads to %s, want %s", text, got, want)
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
	wantLink(t, retry, "Cancel", list)
	wantLink(t, retry, "1 more", list)
	wantLink(t, s.tick(t, page, "discard", "1", "2"), "Keep them", list)
	wantLink(t, s.tick(t, page, "discard", "1"), "Keep it", list)

	all := s.shows(t, hrefOf(t, s.shows(t, page), "Retry all 5 events…"))
	wantLink(t, all, "Cancel", list)

	wantLink(t, s.shows(t, "confirm?do=retry&id=1"), "Cancel", "event?id=1")
	wantLink(t, s.shows(t, "confirm?do=retry&id=1&id=2"), "Cancel", "events?")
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
	wantListed(s.submit(t, form, "2 dead letters discarded"), "3")
	_, repeated := s.request(t, "POST", "act", form)
	wantLink(t, repeated, "View the result", "events?state=dead&type=Junk")

	s.add(t, "Junk", retrying)
	s.add(t, "Junk", retrying)
	wantListed(s.submit(t, hidden(s.shows(t, "confirm?do=pass&state=retrying&type=Junk"))), "6", "5", "3")
}

func TestActionReturnsToASearchWithoutRecordingIt(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Payloads = console.PayloadsAsked })
	s.add(t, "Paid", ofKim+dead)
	s.add(t, "Paid", ofKim+dead)
	s.add(t, "Paid", dead)
	const search = "events?data=name%3Dkimberly&payload=search&state=dead"

	confirmation := s.tick(t, search, "discard", "1")
	wantLink(t, confirmation, "Keep it", search)
	if got := listedIDs(s.submit(t, hidden(confirmation))); !slices.Equal(got, []string{"2"}) {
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
		confirmation := s.shows(t, "confirm?do=discard&state=dead&list="+url.QueryEscape(list))
		wantLink(t, confirmation, "Keep it", "events?")
		form := hidden(confirmation)
		form.Set("list", list)
		s.submit(t, form, "1 dead letter discarded")
	}
}
