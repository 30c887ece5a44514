package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/batches"
)

// BatchError lists the results of a batch. It confirms only the successes that it lists. An event
// without a result runs again alone, and uses no attempt. The zero value is ready to use.
//
// An index is a position in the slice that your function was given, as that slice is when the
// function returns. So if you sort or filter it in place, do that before you call Fail. If you work
// on a copy, use the positions of the original.
//
// A BatchError that you get from a middleware's next function, or from a broker's sink, refers to
// the slice that you passed there, and remembers those events. Return it as it is, or combine it
// with other BatchErrors through errors.Join. An event is then delivered if each BatchError whose
// slice has the event lists its success.
//
// If Handle returns a BatchError, it stands for its one result. So Handle can call HandleBatch.
type BatchError struct {
	failed map[int]error
	// The successes are the indexes below leading, and those in scattered. So a batch that succeeds
	// in order needs no map.
	leading   int
	scattered map[int]bool

	events  []*event.Event // the slice that the indexes refer to, if that is known
	amended bool           // a failure was added whose index may refer to another slice
}

// Fail records the result of the event at index: a failure with err, or a success if err is nil. So
// call it for every event that you have tried. If an event gets several results, as from several
// receivers, all of its failures count.
func (b *BatchError) Fail(index int, err error) {
	ofSink, isOfSink := err.(batches.Result)
	switch {
	case isOfSink:
		err = ofSink.Err
		if b.events == nil {
			b.events = slices.Clone(ofSink.Batch)
		}
	case b.events != nil && err == nil:
		return // Only the author of the list knows what was delivered.
	case b.events != nil:
		b.amended = true
	}
	if err == nil {
		b.addSuccess(index)
	} else {
		b.addFailure(index, err)
	}
}

func (b *BatchError) addSuccess(index int) {
	if index == b.leading {
		b.leading++
		return
	}
	if b.scattered == nil {
		b.scattered = make(map[int]bool)
	}
	b.scattered[index] = true
}

func (b *BatchError) addFailure(index int, err error) {
	if b.failed == nil {
		b.failed = make(map[int]error)
	}
	if earlier := b.failed[index]; earlier != nil && !errors.Is(err, earlier) {
		err = errors.Join(earlier, err)
	}
	b.failed[index] = err
}

// listsSuccess reports whether a success was recorded at index. A failure there overrides it.
func (b *BatchError) listsSuccess(index int) bool {
	return 0 <= index && index < b.leading || b.scattered[index]
}

// Of returns the error of the event at index, or nil if no failure is listed for it.
func (b *BatchError) Of(index int) error { return b.failed[index] }

// Err returns b, or nil if it lists no result. Return that from HandleBatch without testing it: b
// does not know the size of the batch, so it is not nil even if all events have succeeded.
// Middleware gets nil in that case, and your own code can ask [BatchError.Of].
//
// nil confirms all events. So if you stop before the first result, return the reason instead.
func (b *BatchError) Err() error {
	if len(b.failed)+b.leading+len(b.scattered) == 0 {
		return nil
	}
	return b
}

func (b *BatchError) Error() string {
	if len(b.failed) == 0 {
		return "a BatchError without a failure: return it unchanged, or wrap it with %w"
	}
	return fmt.Sprintf("%d events of the batch were not delivered", len(b.failed))
}

var errEmptyList = errors.New("the handler returned a BatchError without a result: list the event with Fail, or return nil for a success")

// onlyResult returns the result that b stands for in a call for one event. That is b itself if it
// lists several failures.
func (b *BatchError) onlyResult() error {
	if b == nil || len(b.failed) > 1 {
		return b
	}
	for _, cause := range b.failed {
		return ofOneEvent(cause)
	}
	if b.listsSuccess(0) {
		return nil
	}
	return errEmptyList
}

// ofOneEvent returns the error of a call for one event, with the one result of each [BatchError] in
// view. Wrappers around a BatchError stay the outermost. It returns nil if err has only successes.
func ofOneEvent(err error) error {
	if !hasBatchError(err) {
		return err
	}
	one := &oneEventError{err: err}
	one.resolved = one.resolve(err)
	if one.resolved != nil {
		return one
	}
	if batchErrorsOf(err) != nil {
		return nil
	}
	return err
}

func hasBatchError(err error) bool {
	_, found := errors.AsType[*BatchError](err)
	return found
}

// oneEventError is the error of a call for one event that contains a [BatchError].
type oneEventError struct {
	err      error
	resolved error         // err with each BatchError replaced by its result
	lists    []*BatchError // those that have a failure as their result
}

func (e *oneEventError) resolve(err error) error {
	switch inner := err.(type) {
	case *oneEventError:
		return inner.resolved
	case *translatedError:
		return errors.Join(e.resolve(inner.error), inner.list.onlyResult())
	case *BatchError:
		result := inner.onlyResult()
		if result != nil && result != err {
			e.lists = append(e.lists, inner)
		}
		return result
	}
	if !hasBatchError(err) {
		return err
	}
	return rewrap(err, e.resolve)
}

func (e *oneEventError) Error() string {
	text := e.err.Error()
	for _, list := range e.lists {
		text = strings.Replace(text, list.Error(), list.onlyResult().Error(), 1)
	}
	return text
}

func (e *oneEventError) Unwrap() []error { return []error{e.err, e.resolved} }

// singleCalls shows middleware the one result of a [BatchError] that a handler's Handle returns.
type singleCalls struct{ Handler }

func (h singleCalls) Handle(ctx context.Context, e *event.Event) error {
	return ofOneEvent(h.Handler.Handle(ctx, e))
}
