package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outbox/outbox/event"
)

// errOvertaken is the failure of an event that was sorted behind a later event of its aggregate,
// which then failed. A handler may stop an aggregate at its first failure, so the result is
// unknown.
var errOvertaken = errors.New("the batch was reordered, and a later event of the aggregate has failed first")

// errUnlisted is the failure of an event for which a [BatchError] lists no result.
var errUnlisted = errors.New("the batch's BatchError lists no result for this event")

// isolate gives f its own slice to sort or filter, and translates the indexes of its [BatchError]
// for the caller, who gets nil if all events have succeeded. It stands around the handler and
// around each middleware.
func isolate(f BatchFunc) BatchFunc {
	return func(ctx context.Context, events []*event.Event) error {
		if len(events) == 0 {
			return nil
		}
		lent := slices.Clone(events)
		err := f(ctx, lent)
		lists := batchErrorsOf(err)
		if lists == nil {
			return err
		}

		translated := new(BatchError)
		for _, list := range lists {
			unclear := list.translate(lent, events, translated)
			if unclear != nil {
				return unclear
			}
		}
		for i := range events {
			if translated.Of(i) == nil && !translated.listsSuccess(i) {
				translated.Fail(i, errUnlisted)
			}
		}
		if len(translated.failed) == 0 {
			return nil
		}
		translated.events = slices.Clone(events)
		if err == error(lists[0]) {
			return translated
		}
		return &translatedError{err, translated}
	}
}

// translate records the results of b in result, at their events' positions in events. Unless b
// knows its events, its indexes refer to lent. The error says why a failure matches no event.
func (b *BatchError) translate(lent, events []*event.Event, result *BatchError) error {
	indexed := b.events
	if indexed == nil {
		indexed = lent
	}
	if b.amended && !slices.EqualFunc(indexed, lent, sameEvent) {
		return errors.New("a failure was added to the BatchError of another slice: make a new one, and return both with errors.Join")
	}
	for i, err := range b.failed {
		if i < 0 || i >= len(indexed) || positionOf(indexed[i], events) < 0 {
			// The verdict of err is about an unknown event, so only its text is kept.
			return fmt.Errorf("index %d of the BatchError is not an event of the batch: %v", i, err)
		}
	}

	firstFailure := make(map[aggregate]int)
	seen := make([]bool, len(events)) // A filter in place can leave duplicates at the end.
	for i, e := range indexed {
		at := positionOf(e, events)
		err := b.failed[i]
		if at < 0 || seen[at] && err == nil {
			continue
		}
		seen[at] = true
		if err == nil && !b.listsSuccess(i) {
			result.Fail(at, errUnlisted) // even if another list has a success, from another receiver
			continue
		}
		key := aggregateOf(events[at])
		first, stopped := firstFailure[key]
		switch {
		case stopped && at < first:
			err = errOvertaken
		case !stopped && err != nil:
			firstFailure[key] = at
		}
		result.Fail(at, err)
	}
	return nil
}

// positionOf returns the index of e, or of the event that e is a copy of, or -1.
func positionOf(e *event.Event, events []*event.Event) int {
	if at := slices.Index(events, e); at >= 0 {
		return at
	}
	return slices.IndexFunc(events, func(other *event.Event) bool { return sameEvent(e, other) })
}

// sameEvent accepts nil, which slices.DeleteFunc leaves at the end of a slice.
func sameEvent(a, b *event.Event) bool { return a != nil && b != nil && a.ID == b.ID }

// batchErrorsOf returns the BatchErrors that err wraps or joins. It returns nil if err also has
// another cause, because that one names no event.
func batchErrorsOf(err error) (lists []*BatchError) {
	switch e := err.(type) {
	case *BatchError:
		return []*BatchError{e}
	case *translatedError:
		return []*BatchError{e.list}
	case interface{ Unwrap() error }:
		return batchErrorsOf(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, cause := range e.Unwrap() {
			more := batchErrorsOf(cause)
			if more == nil {
				return nil
			}
			lists = append(lists, more...)
		}
	}
	return lists
}

// translatedError keeps an error's text and wrappers, but lets errors.As find list in place of its
// own BatchErrors.
type translatedError struct {
	error
	list *BatchError
}

func (e *translatedError) Unwrap() []error { return []error{e.list, e.error} }
