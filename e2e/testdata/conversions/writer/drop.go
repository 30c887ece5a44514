package main

import (
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
)

// write stops a named and the unnamed group while they drop the types Refund_*. Each is left with a
// replay of the events 1 to 3, and with the pending events 4 to 7.
func write() {
	deployBoth := func(types ...string) (stop func()) {
		stopNamed := deploy(outbox.Config{Group: "shop"}, subscriptions{"ledger": types})
		stopUnnamed := deploy(outbox.Config{}, subscriptions{"mail": types})
		return func() {
			stopNamed()
			stopUnnamed()
		}
	}
	stop := deployBoth("Charged", "Refund_*")
	publish("replayed", "Refund_Asked", `{}`)
	publish("replayed", "Charged", `{}`)
	publish("replayed", "Refund_Paid", `{}`)
	stop()
	publish("pending", "Refund_Asked", `{}`)
	publish("pending", "Charged", `{}`)
	publish("pending", "Refund_Paid", `{}`)
	publish("unwanted", "Refunded", `{}`)

	// The scan waits for this lock.
	tx, err := pool.Begin(ctx)
	must(err)
	_, err = tx.Exec(ctx, "SELECT FROM events.outbox WHERE id = 4 FOR UPDATE")
	must(err)
	stop = deployBoth("Charged")
	stop()
	sql("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")
	must(tx.Rollback(ctx))

	for _, subscriber := range []string{"shop/ledger", "mail"} {
		_, err := admin.Replay(ctx, pool, subscriber, admin.ReplayOptions{Since: time.Now().Add(-time.Hour)})
		must(err)
	}
}
