package main

import "github.com/outbox/outbox"

// write moves types out of a wildcard in the unnamed group, and in two steps in a named group. The
// takers handle the events 1 and 2, and fail 3. The events 4 and 5 stay pending.
func write() {
	shop := outbox.Config{Group: "shop"}
	deploy(outbox.Config{}, subscriptions{"all": {"*"}})()
	deploy(shop, subscriptions{"books": {"Order*", "Refund_*"}})()
	deploy(shop, subscriptions{"books": {"Order*"}, "refunds": {"Refund_*"}})()

	stopUnnamed := deploy(outbox.Config{}, subscriptions{"all": {"Order*"}, "taker": {"Refund_*"}})
	stopNamed := deploy(shop, subscriptions{"books": {"Order*"}, "refunds": {"Refund_Asked"}, "payouts": {"Refund_Paid"}})
	publish("handled", "Refund_Asked", `{}`)
	publish("handled", "Refund_Paid", `{}`)
	publish("failed", "Refund_Paid", `{"taker": "busy", "payouts": "busy"}`)
	stopUnnamed()
	stopNamed()
	publish("failed", "Refund_Paid", `{}`)
	publish("pending", "Refund_Asked", `{}`)
}
