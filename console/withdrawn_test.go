package console_test

import (
	"testing"

	"github.com/outbox/outbox/admin"
)

func TestWithdrawnEvents(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}')")
	s.add(t, "Paid", "published_at = now()")
	s.add(t, "Paid", dead)
	parts := []admin.Part{{Event: s.add(t, "Wrong", ""), Subscriber: "mail"}, {Event: s.add(t, "Wrong", ""), Subscriber: "mail"}}
	if _, err := admin.Withdraw(t.Context(), s.db.Pool, parts, admin.Order{By: "bo"}); err != nil {
		t.Fatal(err)
	}

	s.shows(t, ".", "1 dead letter", "2 withdrawn events")
	s.shows(t, "event?id=3", `class="state withdrawn"`, "by bo, action ")
	s.shows(t, "events?state=dead", "withdrawn by bo", "events?state=withdrawn")
	s.shows(t, "confirm?do=retry&state=dead", "Retry 1 event", "The retry skips 2 withdrawn events")
	s.shows(t, "confirm?do=retry&id=2&id=3", "This sends 1 event that an operator has withdrawn")
	s.shows(t, "confirm?do=replay&subscriber=mail&since=1h", "Replay 1 event", "The replay skips 2 withdrawn events")

	list := s.shows(t, "events?state=withdrawn")
	wantAbsent(t, list, "Retry all")
	form := hidden(s.shows(t, hrefOf(t, list, "Discard all 2 events…")))
	form.Set("typed", "2")
	s.submit(t, form, "2 dead letters discarded")
	s.wantRow(t, "SELECT string_agg(id::text, ' ' ORDER BY id) FROM events.outbox", "1 2")
}

func TestOverviewNamesAReplay(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}')")
	s.addDelivered(t, "Paid", 2)
	if _, err := admin.Replay(t.Context(), s.db.Pool, "mail", admin.ReplayOptions{}); err != nil {
		t.Fatal(err)
	}
	s.shows(t, ".", "mail is replaying", "outbox events pass --state replayed --subscriber mail")
	s.shows(t, "events?state=replayed&subscriber=mail", "<strong>2</strong> events match")
}
