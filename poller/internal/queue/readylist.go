package queue

import (
	"slices"

	"github.com/outbox/outbox/poller/internal/partition"
)

// readyList is a FIFO queue of the lanes that wait for a handler. A lane holds the events of one
// aggregate, and is ready when its first event could start.
type readyList struct {
	lanes []*lane
	head  int // index of the first entry that has not been popped
}

func (q *readyList) empty() bool { return q.len() == 0 }
func (q *readyList) len() int    { return len(q.lanes) - q.head }

// waiting returns the listed lanes, without copying them.
func (q *readyList) waiting() []*lane { return q.lanes[q.head:] }

// removePartitions removes the lanes of the given partitions, and clears their ready flags.
func (q *readyList) removePartitions(partitions partition.Set) {
	kept := slices.DeleteFunc(q.waiting(), func(l *lane) bool {
		if partitions.Has(l.partition) {
			l.ready = false
			return true
		}
		return false
	})
	q.lanes = append([]*lane(nil), kept...)
	q.head = 0
}

// delete removes l if it is in the list.
func (q *readyList) delete(l *lane) {
	if i := slices.Index(q.waiting(), l); i >= 0 {
		copy(q.lanes[q.head+1:], q.lanes[q.head:q.head+i])
		q.pop()
	}
}

func (q *readyList) push(l *lane) { q.lanes = append(q.lanes, l) }

// pop removes and returns the first lane. The list must not be empty.
func (q *readyList) pop() *lane {
	l := q.lanes[q.head]
	q.lanes[q.head] = nil
	q.head++
	if q.head == len(q.lanes) {
		q.lanes = q.lanes[:0]
		q.head = 0
	} else if q.head > 1024 && q.head*2 > len(q.lanes) {
		// Compact the slice, which would otherwise grow for as long as the list is never empty.
		n := copy(q.lanes, q.lanes[q.head:])
		clear(q.lanes[n:])
		q.lanes = q.lanes[:n]
		q.head = 0
	}
	return l
}

// listFor returns the ready list for a lane whose first event is head.
func (ls *Lanes) listFor(head *Row) *readyList {
	switch {
	case head.State == Due:
		return &ls.retries
	case head.Replayed():
		return &ls.replays
	default:
		return &ls.fresh
	}
}

// list puts a lane at the end of its ready list. An urgent replay precedes the other replays.
func (ls *Lanes) list(l *lane) {
	q := ls.listFor(l.queue[0])
	q.push(l)
	if l.urgent && q == &ls.replays {
		lanes := q.waiting()
		at := slices.IndexFunc(lanes, func(other *lane) bool { return !other.urgent || other == l })
		copy(lanes[at+1:], lanes[at:])
		lanes[at] = l
	}
}

// readyCount returns the number of lanes on all ready lists.
func (ls *Lanes) readyCount() int { return ls.replays.len() + ls.fresh.len() + ls.retries.len() }

// readyLanes returns the lanes of all ready lists in a new slice. Replays come first, so that
// [Lanes.park] evicts them before new events.
func (ls *Lanes) readyLanes() []*lane {
	return slices.Concat(ls.replays.waiting(), ls.fresh.waiting(), ls.retries.waiting())
}

// unlist removes a lane from its ready list.
func (ls *Lanes) unlist(l *lane) {
	l.ready = false
	ls.replays.delete(l)
	ls.fresh.delete(l)
	ls.retries.delete(l)
}

// unlistPartitions removes the lanes of the given partitions from all ready lists.
func (ls *Lanes) unlistPartitions(partitions partition.Set) {
	ls.replays.removePartitions(partitions)
	ls.fresh.removePartitions(partitions)
	ls.retries.removePartitions(partitions)
}
