package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/largeapp"
	"github.com/outbox/outbox/internal/lib/words"
)

// Among 40 subscribers, a terminal of 80 columns still shows the two that fail.
func TestFailuresStandOutInALargeApplication(t *testing.T) {
	t.Parallel()
	db := largeapp.Database(t)
	shows := func(line string, maxLines int, inOrder ...string) {
		t.Helper()
		term := startOnTerminal(t, db, 80, []string{"NO_COLOR=1"}, strings.Fields(line)...)
		term.ends(t)
		text := term.stdout.String()
		if n := strings.Count(text, "\n"); n > maxLines {
			t.Errorf("%s: got %d lines, want at most %d, so that nothing is buried:\n%s", line, n, maxLines, text)
		}
		rest := words.SingleSpaced(text)
		for _, want := range inOrder {
			_, after, found := strings.Cut(rest, want)
			if !found {
				t.Errorf("%s: %q is absent or out of order in\n%s", line, want, text)
				return
			}
			rest = after
		}
	}
	complete := func(line, text string, want int) {
		t.Helper()
		if got := strings.Count(outboxOn(t, db, strings.Fields(line)...).stdout, text); got != want {
			t.Errorf("%s: got %q %d times, want %d, because this output is complete", line, text, got, want)
		}
	}
	const dead = largeapp.DeadSubscriber
	const retrying = largeapp.RetryingSubscriber

	const others = "Also affected: fulfilment, notifications."
	shows("doctor", 45, "Group billing is down", others, retrying, "3 dead letters", "3 problems")
	shows("status", 65, others, "SUBSCRIBER", dead, retrying, "38 subscribers without lag: no worker")
	shows("status -o wide", 120, "outbox group forget notifications", largeapp.MisspeltSubscriber)
	shows("events show 1", 50, dead, retrying, ": delivered", "37 not subscribed")
	shows("dead list", 10, "invoice.PaymentSucceeded.v2", dead, `"stock_positions" does not exist`)
	shows("events list --state all --after 3", 40, "order.PaymentSucceeded.v2", "quote.PaymentSucceeded.v2")
	shows("subscriber list", 50, dead, retrying)
	complete("status", "outbox group forget", 3)
	complete("doctor -o json", "outbox group forget", 3)
	complete("doctor -o json", "no worker has seen", 61)
	complete("catalogue", "no worker has seen", 61)
	complete("events show 1 -o json", "not_subscribed", 37)

	largeapp.Run(t, db)
	shows("doctor", 35, retrying, "3 dead letters", largeapp.MisspeltType, "Did you mean", "60 subscribed types")
	shows("status", 60, retrying, largeapp.RetryError, dead, largeapp.DeadError, "38 subscribers without lag: ok")
	shows("events retry 1 --yes --wait", 10, dead+": "+largeapp.DeadError, retrying+": "+largeapp.RetryError)

	outboxOn(t, db, "pause", largeapp.MisspeltSubscriber).succeeds(t)
	shows("status", 70, "dead letters", "is paused", "SUBSCRIBER", dead, largeapp.MisspeltSubscriber)
}
