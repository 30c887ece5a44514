package admin_test

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/exampletest"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// exampleData is the state that a worker with one subscriber, "mail", has left behind:
//
//	1  order/17  OrderPlaced  published 40 days ago
//	2  order/17  OrderPaid    dead letter
//	3  order/18  OrderPlaced  pending
const exampleData = `
	INSERT INTO events.outbox_subscriber (name, types, since) VALUES ('mail', '{*}', '-infinity');
	SELECT events.publish('order', 17, 'OrderPlaced', '{"customer": {"id": 42}}');
	SELECT events.publish('order', 17, 'OrderPaid', '{"amount": 4200}');
	SELECT events.publish('order', 18, 'OrderPlaced', '{"customer": {"id": 43}}');
	UPDATE events.outbox
	SET occurred_at = now() - interval '40 days', published_at = now() - interval '40 days'
	WHERE id = 1;
	INSERT INTO events.outbox_mark VALUES ('mail', 0, B'011'::bit(1024));
	INSERT INTO events.outbox_owed
	SELECT id, 'mail', aggregate_type, aggregate_id, false, 10, 'mailbox is full', 'infinity'
	FROM events.outbox WHERE id = 2`

// exampleOutbox returns a pool on a temporary database that holds exampleData. In your own code,
// use pgxpool.New instead.
func exampleOutbox() (pool *pgxpool.Pool, cleanup func()) {
	t := exampletest.New()
	db := pgtest.Database(t)
	db.Exec(t, exampleData)
	return db.Pool, t.Close
}
