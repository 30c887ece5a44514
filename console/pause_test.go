package console_test

import (
	"net/url"
	"testing"
)

func TestActionsNameAPausedSubscriber(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	s.db.Exec(t, "UPDATE events.outbox_subscriber SET paused_at = now() WHERE name = 'ledger'")

	wantAbsent(t, s.shows(t, "confirm?do=retry&state=dead&subscriber=mail"), warning)
	s.shows(t, "confirm?do=resend&id=3", "ledger is paused")
	s.shows(t, "confirm?do=replay&subscriber=ledger&since=7d", "ledger is paused")
	question := s.shows(t, "confirm?do=retry&state=dead")
	wantIn(t, question, warning, "ledger")
	wantIn(t, s.submit(t, hidden(question), "<progress"), warning, "ledger")
	wantIn(t, s.submit(t, url.Values{"do": {"retry"}, "id": {"1"}}), `data-subscriber="ledger"`, "paused")
}
