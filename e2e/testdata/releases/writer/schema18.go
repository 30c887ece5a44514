package main

import (
	"context"
	"time"

	"github.com/outbox/outbox"
)

func init() {
	// The groups come before the pause of schema15.go, which keeps events unpublished.
	steps = append([]func(){leaveGroupBehind, failInGroup}, steps...)
	steps = append(steps, schedule, erase)
}

// startGroup runs a named group with one subscriber of the type Paid.
func startGroup(group, subscriber string, since time.Time) (stop func()) {
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: group, Since: since})
	must(err)
	must(worker.Subscribe("Paid", subscriber, handler(group+"/"+subscriber)))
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

// leaveGroupBehind stops a group that has a replay ahead of it. It lacks all later events too.
func leaveGroupBehind() {
	stop := startGroup("reports", "totals", time.Time{})
	stop()
	command("subscriber", "replay", "reports/totals", "--since", "1h", "--yes")
	sql("DELETE FROM public.calls WHERE subscriber = 'reports/totals'") // the replay repeats them
}

// failInGroup gives a named group the past, and then each outcome with a later event behind it.
func failInGroup() {
	stop := startGroup("search", "index", time.Now().Add(-time.Hour))
	for _, outcome := range []string{"ok", "retry", "dead"} {
		publish("between", "Paid", `{}`)
		publish("search-"+outcome, "Paid", `{"search/index": "`+outcome+`"}`, `{}`)
	}
	stop()
}

// schedule leaves two waiting events, and one that the worker has moved.
func schedule() {
	sql(`SELECT events.schedule(key, at::timestamptz, 'scheduled', key, 'Paid', '{}')
		FROM (VALUES ('moved', 'now'), ('later', '2999-01-01Z'), ('much later', '3999-01-01Z')) s (key, at)`)
	time.Sleep(7 * time.Second)
}

func erase() {
	sql(`SELECT events.publish('customer', 42, 'Paid', '{"ledger": "dead"}'),
		events.schedule('erased', '2999-01-01Z', 'customer', 42, 'Paid', '{}')`)
	time.Sleep(2 * time.Second)
	command("erase", "--aggregate", "customer/42", "--yes")
}
