package console_test

import "testing"

// The event's row shows its worst failure, here that of shop/crm. A page about another delivery
// must show that delivery's own error.
func TestPagesDoNotTakeTheMirrorForADelivery(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, since)
		SELECT 'shop/' || name, 'shop', '-infinity' FROM unnest('{crm,mail,sms}'::text[]) name`)
	s.db.Exec(t, "SELECT events.publish('order', 1, 'Paid', '{}')")
	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, name, aggregate_type, aggregate_id, false, count, error, due
		FROM events.outbox, (VALUES
			('shop/crm', 10, 'duplicate contact', 'infinity'),
			('shop/mail', 1, 'mailbox is full', now() + interval '1 day')) f (name, count, error, due)`)

	for _, path := range []string{
		"events?state=retrying",
		"events?state=retrying&subscriber=shop/mail",
		"events?state=all&subscriber=shop/mail",
		"confirm?do=retry&state=retrying",
	} {
		wantAbsent(t, s.shows(t, path, "mailbox is full"), "duplicate contact")
	}
	wantAbsent(t, s.shows(t, "events?state=all&subscriber=shop/sms", "event?id=1"), "duplicate contact")
	s.shows(t, "events?state=dead", "shop/crm: duplicate contact")
}
