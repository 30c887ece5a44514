package console_test

import (
	"maps"
	"net/http"
	"net/url"
	"testing"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
)

const (
	recipients = `class="recipients"`
	stillDead  = `SELECT string_agg(subscriber || outbox_id, ' ' ORDER BY subscriber, outbox_id)
		FROM events.outbox_owed WHERE next_retry_at = 'infinity'`
)

// addTwoErrors adds three events that are dead for mail. The first two are also dead for ledger,
// with another error.
func (s *site) addTwoErrors(t *testing.T) {
	t.Helper()
	s.addDelivered(t, "Paid", 3)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('ledger'), ('mail');
		UPDATE events.outbox SET payload = '{"version": 1, "data": {"name": "kimberly"}}';
		INSERT INTO events.outbox_owed
		SELECT id, name, aggregate_type, aggregate_id, false, 10, error, 'infinity'
		FROM events.outbox, (VALUES ('mail', 'no mailbox', 3), ('ledger', 'closed', 2)) f (name, error, last)
		WHERE id <= last`)
}

// withdrawFrom withdraws an event from a subscriber, as another operator would.
func (s *site) withdrawFrom(t *testing.T, subscriber string, id int64) {
	t.Helper()
	parts := []states.Part{{Event: id, Subscriber: subscriber}}
	if _, err := actions.Withdraw(t.Context(), s.db.Pool, parts, actions.WithdrawOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestTickedRowsStandForTheDeliveriesThatTheyShow(t *testing.T) {
	t.Parallel()
	const byError = "events?state=dead&error-contains=mailbox"
	for name, c := range map[string]struct{ setup, list, verb, want string }{
		"discard by error":  {"", byError, "discard", "ledger1 ledger2 mail3"},
		"retry by error":    {"", byError, "retry", "ledger1 ledger2 mail3"},
		"retry in a search": {"", byError + "&" + kimSearch, "retry", "ledger1 ledger2 mail3"},
		"retry by state": {
			"UPDATE events.outbox_owed SET retry_count = 1, next_retry_at = now() + '1h' WHERE subscriber = 'mail'",
			"events?state=retrying", "retry", "ledger1 ledger2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.addTwoErrors(t)
			s.db.Exec(t, c.setup)
			page := s.tick(t, c.list, c.verb, "1", "2")
			wantIn(t, page, recipients, "<dt>mail</dt><dd>2 ")
			wantAbsent(t, page, "ledger", "outbox events "+c.verb+" 1 2<")
			form := hidden(page)
			form.Set("typed", "2")
			s.submit(t, form)
			s.wantRow(t, stillDead, c.want)
		})
	}
}

func TestConfirmationCountsDeliveriesBySubscriber(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	for _, query := range []string{"do=discard&state=dead", "do=retry&state=dead", "do=retry&id=1&id=2&id=3"} {
		wantIn(t, s.shows(t, "confirm?"+query), recipients, "<dt>ledger</dt><dd>2 ", "<dt>mail</dt><dd>3 ")
	}
}

func TestStalePagesLeaveLaterFailuresAlone(t *testing.T) {
	t.Parallel()
	for name, act := range map[string]func(*testing.T, *site, func()){
		"a list": func(t *testing.T, s *site, meanwhile func()) {
			form := hidden(element(t, s.shows(t, "events?state=dead"), `<form class="list"`))
			meanwhile()
			s.submit(t, hidden(s.shows(t, "confirm?do=retry&id=1&"+form.Encode())))
		},
		"an event's page": func(t *testing.T, s *site, meanwhile func()) {
			form := hidden(element(t, s.shows(t, "event?id=1"), `class="event-head"`))
			form.Set("do", "retry")
			meanwhile()
			s.submit(t, form)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.addTwoErrors(t)
			act(t, s, func() {
				s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('sms');
					INSERT INTO events.outbox_owed
					SELECT id, 'sms', aggregate_type, aggregate_id, false, 10, 'no', 'infinity' FROM events.outbox WHERE id = 1`)
			})
			s.wantRow(t, stillDead, "ledger2 mail2 mail3 sms1")
		})
	}
}

func TestStaleFormsDoNotSendWhatWasWithdrawnSince(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	button := hidden(element(t, s.shows(t, "event?id=1"), `data-subscriber="mail"`))
	maps.Copy(button, url.Values{"do": {"retry"}})
	retryAll := hidden(s.shows(t, "confirm?do=retry&state=dead"))

	s.withdrawFrom(t, "mail", 1)
	s.refuses(t, button, http.StatusConflict)
	s.refuses(t, retryAll, http.StatusConflict)
	s.wantRow(t, stillDead, "ledger1 ledger2 mail1 mail2 mail3")

	s.submit(t, hidden(s.tick(t, "events?state=withdrawn", "retry", "1")))
	s.wantRow(t, stillDead, "ledger1 ledger2 mail2 mail3")
}

func TestStaleDiscardIsNoSuccess(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	form := hidden(s.shows(t, "confirm?do=discard&id=3"))
	s.submit(t, url.Values{"do": {"retry"}, "id": {"3"}})
	s.refuses(t, form, http.StatusConflict)
}

func TestRetryOfASharedFailureNeedsAConfirmation(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.add(t, "Paid", dead)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('sms')`)
	line := element(t, s.shows(t, "event?id=1"), `data-subscriber="mail"`)
	wantAbsent(t, line, `value="retry"`)
	wantIn(t, s.shows(t, linkTo(t, line, "do=retry")), warning, "mail, sms")
}
