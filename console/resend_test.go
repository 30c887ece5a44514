package console_test

import (
	"fmt"
	"net/url"
	"testing"
)

// addPartlyDelivered adds two events for 26 subscribers, and a third for none. The ledger has
// received neither of the two, and mail only the first.
func (s *site) addPartlyDelivered(t *testing.T) {
	t.Helper()
	s.addDelivered(t, "Paid", 2)
	s.addDelivered(t, "Viewed", 1)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, patterns)
		SELECT unnest('{ledger,mail}'::text[] || ARRAY(SELECT 'team' || generate_series(1, 24))), '{Paid}';
		INSERT INTO events.outbox_owed
		SELECT id, name, aggregate_type, aggregate_id, false FROM events.outbox
		JOIN (VALUES (1, 'ledger'), (2, 'ledger'), (2, 'mail')) unfinished (id, name) USING (id)`)
}

func TestResendReachesOnlyTheSubscribersThatItNames(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addPartlyDelivered(t)
	wantAbsent(t, s.shows(t, "confirm?do=resend&id=3", confirmation), "<button")

	page := s.shows(t, "confirm?do=resend&id=1&id=2&id=3", warning, "<dt>mail</dt><dd>1 ")
	wantNumbers(t, page, heading, "2", "25")
	wantNumbers(t, page, lead, "1") // the skipped event
	for n := 1; n <= 24; n++ {
		wantIn(t, page, `class="recipients"`, fmt.Sprintf("<dt>team%d</dt><dd>2 ", n))
	}
	wantAbsent(t, page, "ledger")

	// The ledger and mail finish their events while the operator reads.
	const queued = "SELECT (count(*), count(*) FILTER (WHERE subscriber = 'ledger')) FROM events.outbox_owed"
	s.db.Exec(t, "DELETE FROM events.outbox_owed")
	s.submit(t, hidden(page))
	s.wantRow(t, queued, "(49,0)")

	// A script's request, or an earlier release's form, names nobody and reaches all subscribers.
	for field, value := range map[string]string{"id": "1", "part": " 1"} {
		s.db.Exec(t, "DELETE FROM events.outbox_owed")
		s.submit(t, url.Values{"do": {"resend"}, field: {value}})
		s.wantRow(t, queued, "(26,1)")
	}
}
