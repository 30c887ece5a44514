package main

import (
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
)

// write leaves events that have failed for only some subscribers. crm never succeeds, so its name
// is stored nowhere.
func write() {
	stop := deploy(outbox.Config{}, subscriptions{"mail": {"Paid", "Booked"}, "ledger": {"Paid", "Booked"}, "crm": {"Paid"}})
	publish("exhausted", "Paid", `{"ledger": "refused", "crm": "busy"}`) // 1
	sql("UPDATE events.outbox SET retry_count = 9, next_retry_at = now()")
	publish("retrying", "Paid", `{"crm": "busy"}`)                                       // 2
	publish("retrying", "Booked", `{}`)                                                  // 3
	publish("dead", "Booked", `{"ledger": "refused; ask the bank"}`)                     // 4
	publish("retried", "Booked", `{"ledger": "refused"}`)                                // 5
	publish("ambiguous", "Booked", `{"ledger": "refused; code: 7"}`)                     // 6
	publish("all-exhausted", "Paid", `{"mail": "busy", "ledger": "busy", "crm": "busy"}`) // 7
	sql("UPDATE events.outbox SET retry_count = 9, next_retry_at = now() WHERE id = 7")
	time.Sleep(5 * time.Second)
	stop()
	_, err := admin.Redrive(ctx, pool, []int64{5})
	must(err)
}
