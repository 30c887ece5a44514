package message

import "github.com/outbox/outbox/event"

// PublishRuns publishes events, by aggregate: the first of each, then the second, and so
// on. So a broker that refuses an event never has a later one of its aggregate. send does not wait
// for the answer. It returns a function that does. failed gets the errors.
func PublishRuns(runs [][]int, send func(index int) (answer func() error), failed func(index int, err error)) {
	answers := make([]func() error, len(runs))
	for n := 0; len(runs) > 0; n++ {
		for i, run := range runs {
			answers[i] = send(run[n])
		}
		var left [][]int
		for i, run := range runs {
			if err := answers[i](); err != nil {
				failed(run[n], err)
			} else if n+1 < len(run) {
				left = append(left, run)
			}
		}
		runs = left
	}
}

// Runs returns the events of a batch by aggregate, in their order, as indexes.
func Runs(events []*event.Event) [][]int {
	type key struct {
		aggregateType string
		id            [16]byte
	}
	at := make(map[key]int)
	var runs [][]int
	for i, e := range events {
		k := key{e.AggregateType, e.AggregateID}
		n, there := at[k]
		if !there {
			n = len(runs)
			at[k] = n
			runs = append(runs, nil)
		}
		runs[n] = append(runs[n], i)
	}
	return runs
}
