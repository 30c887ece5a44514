package main

import (
	"slices"

	"github.com/outbox/outbox"
)

func init() {
	// The move follows listSubscriptions, and comes before the pause of schema15.go.
	steps = slices.Insert(steps, 1, moveAndRename)
}

// moveAndRename leaves handled, failed and pending events of a type that has moved to another
// subscriber, and of a subscriber that was renamed.
func moveAndRename() {
	sql(`INSERT INTO public.subscriptions VALUES
		('moved/orders', 'Packed'), ('moved/returns', 'Returned'), ('moved/bills', 'Billed')`)
	stop := deploy("moved", map[string][]string{"orders": {"Packed", "Returned"}, "invoices": {"Billed"}})
	publish("returned", "Returned", `{}`, `{"moved/orders": "retry"}`, `{}`)
	publish("packed", "Packed", `{}`)
	publish("billed", "Billed", `{}`, `{"moved/invoices": "dead"}`)
	stop()

	// TestReleases counts calls by today's names.
	sql(`UPDATE public.calls SET subscriber = 'moved/bills' WHERE subscriber = 'moved/invoices'`)
	sql(`UPDATE public.calls SET subscriber = 'moved/returns' WHERE subscriber = 'moved/orders'
		AND event_id IN (SELECT id FROM events.outbox WHERE event_type = 'Returned')`)
	optionsOf["bills"] = []outbox.SubscribeOption{outbox.WithFormerName("invoices")}
	stop = deploy("moved", map[string][]string{"orders": {"Packed"}, "returns": {"Returned"}, "bills": {"Billed"}})
	publish("after-move", "Returned", `{}`)
	stop()
	publish("after-move", "Returned", `{}`)
	publish("after-rename", "Billed", `{}`)
}
