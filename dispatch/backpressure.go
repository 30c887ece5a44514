package dispatch

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// BackPressured is a [Handler] that waits for its receiver for as long as that takes, such as one
// that writes to a pipe. A receiver that pauses slows the worker down. It is no failure, so it must
// use up no attempt.
//
// If BackPressure returns true when the handler is subscribed, its calls have no timeout, unless
// [WithTimeout] sets one. Their context ends at shutdown only. A receiver that takes nothing for
// five seconds is logged (receiver_stalled, later receiver_resumed) and shows in
// [Dispatcher.Stalled].
type BackPressured interface {
	Handler
	BackPressure() bool
}

// stalledAfter is how long a receiver may take nothing, while calls wait for it, before it counts
// as stalled.
const stalledAfter = 5 * time.Second

// Stalled is a subscriber whose receiver takes nothing: see [BackPressured].
type Stalled struct {
	Subscriber string
	Since      time.Time // when it last took an event, or was first offered one
}

// Stalled returns the subscribers that wait for a receiver that has stopped.
func (d *Dispatcher) Stalled() []Stalled {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []Stalled
	for _, s := range d.subs {
		if s.receiver == nil || s.caller != s {
			continue
		}
		if since := s.receiver.stalledSince(); !since.IsZero() {
			list = append(list, Stalled{s.name, since})
		}
	}
	return list
}

// receiver watches what a [BackPressured] handler hands events to. It is stalled while calls are
// under way of which none has ended for stalledAfter.
type receiver struct {
	log zerolog.Logger // with the subscriber's name

	mu       sync.Mutex
	calls    int         // under way
	progress time.Time   // when a call last ended by itself, or began while there was no other
	timer    *time.Timer // calls look; nil before the first call
	watching bool        // the timer runs
	stalled  time.Time   // since when; zero: it takes events
}

func (r *receiver) stalledSince() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stalled
}

// begin is called before a call of the handler.
func (r *receiver) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.calls == 0 {
		r.progress = time.Now()
	}
	r.calls++
	r.watch(stalledAfter)
}

// end is called after a call of the handler. An interrupted one says nothing about the receiver.
func (r *receiver) end(interrupted bool) {
	r.mu.Lock()
	r.calls--
	stalled := r.stalled
	if !interrupted {
		r.progress = time.Now()
	}
	if !interrupted || r.calls == 0 { // nobody waits any more
		r.stalled = time.Time{}
	}
	r.watch(stalledAfter)
	r.mu.Unlock()
	// Never with the lock: the log can be the very pipe that is full.
	if !interrupted && !stalled.IsZero() {
		r.log.Info().Int64("stalled_for_ms", time.Since(stalled).Milliseconds()).Msg("receiver_resumed")
	}
}

// watch starts the timer, which runs while calls are under way and the receiver is not known to be
// stalled. To reset it for each call would cost more.
func (r *receiver) watch(d time.Duration) {
	switch {
	case r.watching || r.calls == 0 || !r.stalled.IsZero():
		return
	case r.timer == nil:
		r.timer = time.AfterFunc(d, r.look)
	default:
		r.timer.Reset(d)
	}
	r.watching = true
}

// look tells whether the receiver has stalled since the timer was started.
func (r *receiver) look() {
	r.mu.Lock()
	r.watching = false
	idle := time.Since(r.progress)
	stalled := r.calls > 0 && idle >= stalledAfter
	if stalled {
		r.stalled = r.progress
	} else {
		r.watch(stalledAfter - idle)
	}
	r.mu.Unlock()
	if stalled {
		r.log.Warn().Msg("receiver_stalled")
	}
}
