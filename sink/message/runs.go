package message

import "github.com/outbox/outbox/event"

// PublishRuns publishes a batch in rounds: first the first event of every run (see [Runs]), then
// the second, and so on. A run ends at its first failure, so a broker that rejects an event never
// receives a later event of the same aggregate.
//
// send must start to publish the event at index, and return a function that waits for the broker's
// answer. failed is called for each event whose answer is an error.
func PublishRuns(runs [][]int, send func(index int) (answer func() error), failed func(index int, err error)) {
	answers := make([]func() error, len(runs))
	for n := 0; len(runs) > 0; n++ {
		for i, run := range runs {
			answers[i] = send(run[n])
		}
		var remaining [][]int
		for i, run := range runs {
			if err := answers[i](); err != nil {
				failed(run[n], err)
			} else if n+1 < len(run) {
				remaining = append(remaining, run)
			}
		}
		runs = remaining
	}
}

// Runs groups a batch by aggregate. A run lists the indexes of one aggregate's events, in order.
func Runs(events []*event.Event) [][]int {
	type key struct {
		aggregateType string
		id            [16]byte
	}
	runIndex := make(map[key]int)
	var runs [][]int
	for i, e := range events {
		k := key{e.AggregateType, e.AggregateID}
		n, seen := runIndex[k]
		if !seen {
			n = len(runs)
			runIndex[k] = n
			runs = append(runs, nil)
		}
		runs[n] = append(runs[n], i)
	}
	return runs
}
