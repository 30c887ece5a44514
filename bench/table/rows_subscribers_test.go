package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The comparison shows watermill-sql at its better poll interval, and Outbox's ratios refer to one
// subscriber.
func TestSubscribersBacklogRow(t *testing.T) {
	for _, polls := range [][2]int{{9000, 3000}, {3000, 9000}} {
		var output strings.Builder
		for candidate, rate := range map[string]int{
			"outbox/settings=1-typed":                    8000,
			"outbox/settings=20-typed":                   6000,
			"outbox/settings=200-typed":                  2000,
			"river/settings=20-typed":                    1000,
			"watermill-sql/settings=20-typed":            polls[0],
			"watermill-sql/settings=20-typed-rare-polls": polls[1],
		} {
			fmt.Fprintf(&output, "BenchmarkSubscribersDrain/round=1/peer=%s 1 %d events/s\n", candidate, rate)
		}
		lines, err := subscribersBacklog("backlog", "SubscribersDrain", "typed").fill(parseResults(output.String(), false))
		if err != nil {
			t.Fatalf("fill the row: %v", err)
		}
		for _, want := range []string{
			"|`subscribers-backlog` events/s|6,000|1,000|9,000|",
			"|`subscribers-backlog` Outbox's events/s|8,000|6,000|2,000|0.75|0.25|",
		} {
			if !slices.Contains(lines, want) {
				t.Errorf("with watermill-sql at %v: got %q, want the line %q", polls, lines, want)
			}
		}
	}
}
