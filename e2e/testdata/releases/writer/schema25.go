package main

import (
	"context"
	"time"

	"github.com/outbox/outbox"
)

func init() {
	// The deploys come before the pause of schema15.go, which keeps events unpublished.
	steps = append([]func(){listSubscriptions, stopCanary, dropType, removeSubscriber}, steps...)
}

// listSubscriptions tells TestReleases what the next release of each group subscribes to.
func listSubscriptions() {
	sql(`CREATE TABLE public.subscriptions (name, event_type) AS VALUES
		('canary/ledger', 'Ordered'), ('canary/ledger', 'Cancelled'),
		('narrowed/ledger', 'Charged'), ('narrowed/ledger', 'Refunded'),
		('shrunk/ledger', 'Shipped'), ('shrunk/tracking', 'Shipped')`)
}

// deploy runs a replica of a group, with the types of each subscriber.
func deploy(group string, types map[string][]string) (stop func()) {
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: group})
	must(err)
	for subscriber, list := range types {
		for _, eventType := range list {
			must(worker.Subscribe(eventType, subscriber, handler(group+"/"+subscriber), optionsOf[subscriber]...))
		}
	}
	working, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(working) }()
	<-worker.Ready()
	time.Sleep(2 * time.Second)
	return func() {
		cancel()
		must(<-ended)
	}
}

// stopCanary leaves the period of a standby that added a type and never took over.
func stopCanary() {
	stop := deploy("canary", map[string][]string{"ledger": {"Ordered"}})
	stopStandby := deploy("canary", map[string][]string{"ledger": {"Ordered", "Cancelled"}})
	publish("ordered", "Ordered", `{}`)
	publish("cancelled", "Cancelled", `{}`, `{}`)
	stopStandby()
	publish("cancelled", "Cancelled", `{}`)
	stop()
}

// dropType leaves handled, failed and skipped events of a type that a subscriber has dropped.
func dropType() {
	stop := deploy("narrowed", map[string][]string{"ledger": {"Charged", "Refunded"}})
	publish("refunded", "Refunded", `{}`, `{"narrowed/ledger": "retry"}`, `{}`)
	stop()
	stop = deploy("narrowed", map[string][]string{"ledger": {"Charged"}})
	publish("charged", "Charged", `{}`)
	publish("skipped", "Refunded", `{}`)
	stop()
}

// removeSubscriber leaves a missing subscriber with a receipt and a backlog.
func removeSubscriber() {
	stop := deploy("shrunk", map[string][]string{"ledger": {"Shipped"}, "tracking": {"Shipped"}})
	publish("shipped", "Shipped", `{}`, `{"shrunk/ledger": "committed"}`, `{}`)
	stop()
	stop = deploy("shrunk", map[string][]string{"tracking": {"Shipped"}})
	publish("missed", "Shipped", `{}`, `{}`)
	stop()
}
