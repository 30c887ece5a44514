package console_test

import "testing"

func TestRetrySaysThatNoSubscriberWouldBeCalled(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"missing":      "missing_since = now()",
		"dropped type": "types = '{Other}', patterns = '{Other}'",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name, group_name, types, since) VALUES ('shop/mail', 'shop', '{Paid}', now())")
			s.add(t, "Paid", "")
			s.add(t, "Paid", "")
			s.db.Exec(t, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, retry_count, next_retry_at, last_error, onward)
				SELECT id, 'shop/mail', aggregate_type, aggregate_id, 10, 'infinity', 'down', false FROM events.outbox`)
			const path = "confirm?do=retry&id=1&id=2"
			wantAbsent(t, s.shows(t, path), warning)

			s.db.Exec(t, "UPDATE events.outbox_subscriber SET "+change)
			wantNumbers(t, s.shows(t, path), warning, "2")
		})
	}
}
