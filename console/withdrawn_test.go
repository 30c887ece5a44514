package console_test

import (
	"testing"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// addWithdrawn adds a delivered event, a dead letter, and two events that bo has withdrawn.
func (s *site) addWithdrawn(t *testing.T) {
	t.Helper()
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}')")
	s.add(t, "Paid", "published_at = now()")
	s.add(t, "Paid", dead)
	parts := []states.Part{{Event: s.add(t, "Wrong", ""), Subscriber: "mail"}, {Event: s.add(t, "Wrong", ""), Subscriber: "mail"}}
	if _, err := actions.Withdraw(t.Context(), s.db.Pool, parts, actions.WithdrawOptions{Order: actions.Order{By: "bo"}}); err != nil {
		t.Fatal(err)
	}
}

func TestWithdrawnEvents(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addWithdrawn(t)

	overview := s.shows(t, ".")
	wantNumbers(t, element(t, overview, problemOf(status.ProblemDead)), "<h2", "1")
	wantNumbers(t, element(t, overview, problemOf(status.ProblemWithdrawn)), "<h2", "2")
	wantIn(t, s.shows(t, "event?id=3", `class="state withdrawn"`), `class="answer"`, " bo")
	wantIn(t, s.shows(t, linkTo(t, s.shows(t, "events?state=dead"), "state=withdrawn")), `class="why"`, " bo")
	for _, path := range []string{"confirm?do=retry&state=dead", "confirm?do=replay&subscriber=mail&since=1h"} {
		page := s.shows(t, path)
		wantNumbers(t, page, submitButton, "1")
		wantNumbers(t, page, effects, "2") // the skipped events
	}
	wantNumbers(t, s.shows(t, "confirm?do=retry&id=2&id=3"), warning, "1")

	list := s.shows(t, "events?state=withdrawn")
	wantAbsent(t, list, "do=retry")
	form := hidden(s.shows(t, linkTo(t, list, "do=discard")))
	form.Set("typed", "2")
	wantNumbers(t, s.submit(t, form), notice, "2")
	s.wantRow(t, "SELECT string_agg(id::text, ' ' ORDER BY id) FROM events.outbox", "1 2")
}

// addReplay adds two events that are being replayed to mail.
func (s *site) addReplay(t *testing.T) {
	t.Helper()
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}')")
	s.addDelivered(t, "Paid", 2)
	if _, err := actions.Replay(t.Context(), s.db.Pool, "mail", actions.ReplayOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestOverviewNamesAReplay(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addReplay(t)
	wantIn(t, s.shows(t, "."), problemOf(status.ProblemReplaying), "outbox events pass --state replayed --subscriber mail")
	wantNumbers(t, s.shows(t, "events?state=replayed&subscriber=mail"), listHead, "2")
}
