package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// fourOwed publishes events 1 to 4 of one aggregate. Subscriber mail has not received the events
// from 3 onward. Event 2 is a dead letter of subscriber ledger.
const fourOwed = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
	SELECT 'order', events.aggregate_id('order', 1), 'Placed', '{}', now() FROM generate_series(1, 4);
	INSERT INTO events.outbox_subscriber VALUES ('mail'), ('ledger');
	INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, next_retry_at)
	VALUES (3, 'mail', 'order', events.aggregate_id('order', 1), true, now()), (2, 'ledger', 'order', events.aggregate_id('order', 1), false, 'infinity');
	INSERT INTO events.outbox_attempt SELECT id, 'mail', now(), 1, 'refused' FROM events.outbox WHERE id IN (1, 3)`

func behind(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	exec(t, db, fourOwed)
	return db
}

func TestSwapWithOwedEvents(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ change, said, left string }{
		"all rows are copied": {likeAll + fill + swap, "repaired foreign key", "events 1 2 3 4, owed 2:ledger:f 3:mail:t, attempts 1 3"},
		"the old table has them": {
			"ALTER TABLE events.outbox ADD twice BIGINT GENERATED ALWAYS AS (id * 2) STORED;" + likeAll + swap,
			"copied 3 events back from events.outbox_old", "events 2 3 4, owed 2:ledger:f 3:mail:t, attempts 3",
		},
		"the old table is gone": {
			likeAll + fill + " WHERE id IN (1, 4)" + swap + dropOld,
			`subscriber "ledger" will not get 1 event`, "events 1 4, owed 4:mail:t, attempts 1",
		},
		"other events have their ids": {
			likeAll + swap + "; ALTER SEQUENCE events.outbox_id_seq RESTART WITH 3;" + insert,
			`subscriber "mail" will not get 1 event`, "events 2 3 4, owed 2:ledger:f 4:mail:t, attempts 3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := behind(t)
			exec(t, db, c.change)
			assertSaid(t, repair(t, db), c.said)
			left := query[string](t, db, `SELECT format('events %s, owed %s, attempts %s',
				(SELECT string_agg(id::text, ' ' ORDER BY id) FROM events.outbox),
				(SELECT string_agg(concat_ws(':', outbox_id, subscriber, onward), ' ' ORDER BY outbox_id) FROM events.outbox_owed),
				(SELECT string_agg(outbox_id::text, ' ' ORDER BY outbox_id) FROM events.outbox_attempt))`)
			if left != c.left {
				t.Errorf("got  %s\nwant %s", left, c.left)
			}
			exec(t, db, insert)
		})
	}
}
