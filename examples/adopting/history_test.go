package main

import "time"

// seedPublished inserts 40 days of events that the poller has already handled.
func (tm *team) seedPublished(count int) {
	tm.t.Helper()
	tm.db.Exec(tm.t, `
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
		SELECT 'subscription', subscription, 'PaymentSucceeded',
		       jsonb_build_object('version', 1, 'data',
		           jsonb_build_object('id', gen_random_uuid(), 'subscription_id', subscription, 'amount', 4200)),
		       at, at
		FROM generate_series(1, $1::int) i,
		     LATERAL (SELECT md5((i % 500)::text)::uuid AS subscription,
		                     now() - interval '2 hours' - interval '40 days' * (1 - i::float / $1::int) AS at) event`,
		count)
	tm.db.Exec(tm.t, `INSERT INTO audit.events SELECT id, event_type, payload FROM events.outbox`)
	tm.db.Exec(tm.t, `ANALYZE events.outbox`)
}

// seedFailed adds the event of a payment that the poller has failed, and that is due after a delay.
func (tm *team) seedFailed(payment transfer, retryCount int, delay time.Duration) transfer {
	tm.t.Helper()
	tm.db.Exec(tm.t, `
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at,
		                           retry_count, last_error, next_retry_at)
		VALUES ('subscription', $1, 'PaymentSucceeded', $2, now() - interval '20 minutes',
		        $3, 'send the receipt: the answer is 500 Internal Server Error', now() + $4::interval)`,
		payment.SubscriptionID, envelope{Version: 1, Data: payment}, retryCount, delay)
	return payment
}

// eventOf is the FROM clause for the event of the transfer whose id is $1.
const eventOf = `events.outbox e WHERE e.payload -> 'data' ->> 'id' = $1`

func (tm *team) eventID(t transfer) (id int64) {
	tm.t.Helper()
	err := tm.db.Pool.QueryRow(tm.t.Context(), "SELECT id FROM "+eventOf, t.ID).Scan(&id)
	if err != nil {
		tm.t.Fatal(err)
	}
	return id
}

// letPollerGiveUp has the running poller fail a payment for the tenth time.
func (tm *team) letPollerGiveUp() (deadLetter transfer) {
	tm.t.Helper()
	deadLetter = newPayment()
	tm.mail.refuse(deadLetter)
	tm.seedFailed(deadLetter, 9, 0)
	tm.awaitCount(1, eventOf+" AND retry_count = 10", deadLetter.ID)
	tm.mail.stopRefusing() // from now on, a delivery would succeed and be noticed
	return deadLetter
}
