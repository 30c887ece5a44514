package poller

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/settle"
)

// deadLetterCall holds the arguments of one call of [Observer.DeadLettered].
type deadLetterCall struct {
	event              *event.Event
	subscriber, reason string
}

// reportDeadLetters calls [Observer.DeadLettered] for the dead letters that list has created.
func (p *Poller) reportDeadLetters(list []queue.Settlement) {
	if p.cfg.Observer.DeadLettered == nil {
		return
	}
	var letters []deadLetterCall
	for i := range list {
		switch s := &list[i]; {
		case s.Orphaned:
			letters = append(letters, deadLetterCall{deadEvent(s.Row), "", settle.NoSubscriber(s.Row.EventType)})
		case s.Dead:
			letters = append(letters, deadLetterCall{deadEvent(s.Row), p.cfg.Subscribers[s.Row.Subscriber], s.Result.Error})
		}
	}
	if len(letters) > 0 {
		p.deadLetters.report(letters)
	}
}

// deadEvent returns as much of a row's event as is known. It bypasses [queue.Row.Event], whose
// result other subscribers share, because this subscriber's copy may have no payload.
func deadEvent(row *queue.Row) *event.Event {
	e, _, err := row.Decode(row.Origin.Namespace)
	if err != nil || row.Unwanted && bytes.Equal(row.Payload, noPayload) {
		return row.WithEnvelope(row.Origin.Namespace, event.Envelope{})
	}
	return e
}

// deadLetterReporter calls [Observer.DeadLettered] for one dead letter at a time, in order.
//
// The settler waits for the calls, which bounds the memory for dead letters. During a shutdown it
// does not wait, so that a slow callback delays neither the last outcomes nor the handover.
type deadLetterReporter struct {
	callback func(e *event.Event, subscriber, reason string)
	stopping <-chan struct{} // closed when the shutdown begins

	last      chan struct{} // closed after the calls for the latest batch; nil before the first
	remaining atomic.Int64  // the number of dead letters whose calls have not returned
	abandoned atomic.Bool   // no further call may start
}

// report starts the calls for letters, and waits until they have returned or the shutdown has
// begun. Only the settler calls it.
func (r *deadLetterReporter) report(letters []deadLetterCall) {
	previous := r.last
	done := make(chan struct{})
	r.last = done
	r.remaining.Add(int64(len(letters)))
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		r.callEach(letters)
	}()
	select {
	case <-done:
	case <-r.stopping:
	}
}

// callEach gives each call its own goroutine, so that a runtime.Goexit skips no other call.
func (r *deadLetterReporter) callEach(letters []deadLetterCall) {
	var call sync.WaitGroup
	for _, l := range letters {
		if r.abandoned.Load() {
			return
		}
		call.Go(func() { r.callback(l.event, l.subscriber, l.reason) })
		call.Wait()
		r.remaining.Add(-1)
	}
}

// minReportWait lets a quick callback get the last dead letters, even if handlers or writes have
// used up the grace.
const minReportWait = 100 * time.Millisecond

// finish waits for the remaining calls until deadline, and returns the number of those that have
// not returned. The settler must have stopped.
func (r *deadLetterReporter) finish(deadline time.Time) (unreported int64) {
	if r.last == nil {
		return 0
	}
	select {
	case <-r.last:
	case <-time.After(max(time.Until(deadline), minReportWait)):
		r.abandoned.Store(true)
	}
	return r.remaining.Load()
}
