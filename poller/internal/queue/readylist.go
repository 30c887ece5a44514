package queue

import (
	"slices"

	"github.com/outbox/outbox/poller/internal/partition"
)

// readyList is a FIFO of lanes.
type readyList struct {
	lanes []*lane
	head  int
}

func (q *readyList) empty() bool { return q.len() == 0 }
func (q *readyList) len() int    { return len(q.lanes) - q.head }

// remove takes out the lanes of some partitions.
func (q *readyList) remove(of partition.Set) {
	kept := slices.DeleteFunc(q.lanes[q.head:], func(l *lane) bool {
		if of.Has(l.partition) {
			l.ready = false
			return true
		}
		return false
	})
	q.lanes = append([]*lane(nil), kept...)
	q.head = 0
}

// delete takes out a lane, if the list has it.
func (q *readyList) delete(l *lane) {
	if i := slices.Index(q.lanes[q.head:], l); i >= 0 {
		copy(q.lanes[q.head+1:], q.lanes[q.head:q.head+i])
		q.pop()
	}
}

func (q *readyList) push(l *lane) { q.lanes = append(q.lanes, l) }

func (q *readyList) pop() *lane {
	l := q.lanes[q.head]
	q.lanes[q.head] = nil
	q.head++
	if q.head == len(q.lanes) {
		q.lanes = q.lanes[:0]
		q.head = 0
	} else if q.head > 1024 && q.head*2 > len(q.lanes) {
		n := copy(q.lanes, q.lanes[q.head:])
		clear(q.lanes[n:])
		q.lanes = q.lanes[:n]
		q.head = 0
	}
	return l
}
