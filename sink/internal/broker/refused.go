package broker

import (
	"context"
	"slices"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/message"
)

// sendChecked is a [Send] that fails the events that [Watch.Check] refuses. It withholds the later
// events of their aggregates, and passes the others to [Watch.Send].
func (w *Watch) sendChecked(ctx context.Context, events []*event.Event) []error {
	refused := func(e *event.Event) bool { return w.Check(e) != nil }
	if w.Check == nil || !slices.ContainsFunc(events, refused) {
		return w.Send(ctx, events)
	}

	errs := make([]error, len(events))
	var indexes []int
	var passed []*event.Event
	for _, run := range message.Runs(events) {
		for _, i := range run {
			errs[i] = w.Check(events[i])
			if errs[i] != nil {
				break
			}
			indexes = append(indexes, i)
			passed = append(passed, events[i])
		}
	}
	if len(passed) > 0 {
		for n, err := range w.Send(ctx, passed) {
			errs[indexes[n]] = err
		}
	}
	return errs
}
