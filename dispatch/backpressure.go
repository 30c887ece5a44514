package dispatch

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// BackPressured is a [Handler] that blocks for as long as its receiver needs, such as a handler
// that writes to a pipe. A slow receiver then applies backpressure to the worker. That is not a
// failure, and uses up no attempt.
//
// If BackPressure returns true when the handler is subscribed, its calls have no timeout unless
// [WithTimeout] sets one. Their context is cancelled only at shutdown. A receiver that accepts no
// event for five seconds is logged (receiver_stalled, and later receiver_resumed) and listed by
// [Dispatcher.Stalled].
type BackPressured interface {
	Handler
	BackPressure() bool
}

// stalledAfter is how long calls may wait without progress before their receiver counts as stalled.
const stalledAfter = 5 * time.Second

// Stalled describes a subscriber whose receiver has stopped accepting events: see [BackPressured].
type Stalled struct {
	Subscriber string
	Since      time.Time // time of the last progress, or the start of the first waiting call
}

// Stalled returns the subscribers whose receivers are stalled.
func (d *Dispatcher) Stalled() []Stalled {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []Stalled
	for _, s := range d.subs {
		if s.stallMonitor == nil || s.primary != s {
			continue
		}
		if since := s.stallMonitor.stalledSince(); !since.IsZero() {
			list = append(list, Stalled{s.name, since})
		}
	}
	return list
}

// stallMonitor detects that the receiver of a [BackPressured] handler has stalled: calls are
// running, but none has finished for stalledAfter.
type stallMonitor struct {
	log zerolog.Logger // includes the subscriber's name

	mu        sync.Mutex
	calls     int         // number of running calls
	progress  time.Time   // last time that a call completed, or began with none running
	timer     *time.Timer // calls check; nil before the first handler call
	armed     bool        // whether timer is running
	stalledAt time.Time   // start of the current stall, or zero
}

func (m *stallMonitor) stalledSince() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stalledAt
}

// begin records the start of a handler call.
func (m *stallMonitor) begin() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.calls == 0 {
		m.progress = time.Now()
	}
	m.calls++
	m.arm(stalledAfter)
}

// end records the end of a handler call. A call that a shutdown interrupted is not progress.
func (m *stallMonitor) end(interrupted bool) {
	m.mu.Lock()
	m.calls--
	stalled := m.stalledAt
	if !interrupted {
		m.progress = time.Now()
	}
	if !interrupted || m.calls == 0 {
		m.stalledAt = time.Time{}
	}
	m.arm(stalledAfter)
	m.mu.Unlock()

	// Log without the lock, because the log may go to the same pipe that is full.
	if !interrupted && !stalled.IsZero() {
		m.log.Info().Int64("stalled_for_ms", time.Since(stalled).Milliseconds()).Msg("receiver_resumed")
	}
}

// arm starts the timer if calls are running and no stall is known. It leaves a running timer alone,
// because resetting it for each call would cost more. The caller must hold mu.
func (m *stallMonitor) arm(d time.Duration) {
	switch {
	case m.armed || m.calls == 0 || !m.stalledAt.IsZero():
		return
	case m.timer == nil:
		m.timer = time.AfterFunc(d, m.check)
	default:
		m.timer.Reset(d)
	}
	m.armed = true
}

// check runs when the timer fires. It either reports a stall or rearms the timer.
func (m *stallMonitor) check() {
	m.mu.Lock()
	m.armed = false
	idle := time.Since(m.progress)
	stalled := m.calls > 0 && idle >= stalledAfter
	if stalled {
		m.stalledAt = m.progress
	} else {
		m.arm(stalledAfter - idle)
	}
	m.mu.Unlock()
	if stalled {
		m.log.Warn().Msg("receiver_stalled")
	}
}
