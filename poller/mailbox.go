package poller

import (
	"sync"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/queue"
)

// mailbox collects signals from other goroutines for the fetch loop.
//
// The loop empties the mailbox only between tasks. If an event's outcome is committed during a
// query, the event is therefore still in memory when the result arrives. That prevents a duplicate
// delivery, because the query's snapshot may still show the event as pending.
type mailbox struct {
	mu      sync.Mutex
	pending signals
	wake    chan struct{} // wakes the loop from its wait
}

// signals describes what has happened since the loop last emptied its mailbox.
type signals struct {
	notifications  int                  // number of calls to Wake and Notified
	wakePending    bool                 // there may be new events
	relayed        bool                 // the leader reports that publishers may not be notifying
	redriven       bool                 // events were made due, or a subscriber was changed
	membersChanged bool                 // a replica has joined, left or released partitions
	gateChanged    bool                 // the gate's state has changed, or closing is being retried
	settled        [][]queue.Settlement // batches of committed outcomes
}

func newMailbox() *mailbox { return &mailbox{wake: make(chan struct{}, 1)} }

// post calls update on the pending signals, under the lock, and wakes the loop. It never waits for
// the loop.
func (m *mailbox) post(update func(*signals)) {
	m.mu.Lock()
	update(&m.pending)
	m.mu.Unlock()
	m.notify()
}

// notify wakes the loop, which then re-evaluates its tasks and timers. It never blocks.
func (m *mailbox) notify() { pause.Signal(m.wake) }

// take returns the pending signals and clears them.
func (m *mailbox) take() signals {
	m.mu.Lock()
	defer m.mu.Unlock()
	taken := m.pending
	m.pending = signals{}
	return taken
}

// hasNotifications reports whether a notification has arrived since the last call to take.
func (m *mailbox) hasNotifications() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pending.notifications > 0
}
