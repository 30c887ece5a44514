package settle

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/poller/internal/queue"
)

// pending holds the outcomes that wait to be written, in one FIFO queue per subscriber. It is not
// safe for concurrent use.
//
// Each batch takes a fair share from the front of the queues. So the outcomes of an aggregate are
// committed in order, and a subscriber with thousands of failures does not delay the others.
//
// Skips, which subscribers share, have their own queue. It goes first, so that no later
// outcome of those subscribers overtakes them.
type pending struct {
	skips    outcomeQueue
	queues   []outcomeQueue // indexed by subscriber
	next     int            // index of the queue that the next batch starts with
	outcomes int            // total number of outcomes
	marks    int            // the same, but a shared skip counts for each of its subscribers
	cost     int            // total cost of writing them: see costOf
	bytes    int            // total size of their events' payloads
}

// outcomeQueue holds the pending outcomes of one subscriber.
type outcomeQueue struct {
	list []queue.Outcome
	// stuck is the number of outcomes at the front of list that the database has rejected or found
	// locked. They do not count against the size of a batch, because they could otherwise fill
	// every batch and block the outcomes behind them.
	stuck int
}

const (
	// rowCost is the relative cost of an outcome that writes its own row. A plain success costs 1.
	rowCost = 32
	// maxWriteCost limits a batch to a thousand such rows, which the server writes in about 0.1 s.
	maxWriteCost = 1000 * rowCost
)

func costOf(o queue.Outcome) int {
	if o.WritesRow() {
		return rowCost
	}
	return 1
}

// queueOf returns the queue in which o waits.
func (p *pending) queueOf(o queue.Outcome) *outcomeQueue {
	if o.Row.AlsoSkippedBy != nil {
		return &p.skips
	}
	for len(p.queues) <= o.Row.Subscriber {
		p.queues = append(p.queues, outcomeQueue{})
	}
	return &p.queues[o.Row.Subscriber]
}

func (p *pending) add(o queue.Outcome) {
	q := p.queueOf(o)
	q.list = append(q.list, o)
	p.count(o, 1)
}

// count updates the totals after an outcome was added (sign 1) or removed (sign -1).
func (p *pending) count(o queue.Outcome, sign int) {
	p.outcomes += sign
	p.marks += sign * (1 + o.Row.AlsoSkippedBy.Len())
	p.cost += sign * costOf(o)
	p.bytes += sign * len(o.Row.Payload)
}

// take moves the outcomes for one write to batch, and returns it sorted by id. cost and bytes are
// the budget of the write. If the pending outcomes exceed it, each subscriber gets an equal share.
// At least one outcome is taken, even if it exceeds the budget.
func (p *pending) take(batch []queue.Outcome, cost, bytes int) []queue.Outcome {
	takeFrom := func(q *outcomeQueue, costShare, byteShare int) {
		n, spentCost, spentBytes := q.prefixFor(costShare, byteShare)
		cost -= spentCost
		bytes -= spentBytes
		for _, o := range q.list[:n] {
			p.count(o, -1)
		}
		batch = append(batch, q.list[:n]...)
		q.list = slices.Delete(q.list, 0, n)
		q.stuck = 0
	}
	takeFrom(&p.skips, cost, bytes)

	shares := 1
	if p.cost > cost || p.bytes > bytes {
		shares = max(1, p.waitingSubscribers())
	}
	costShare := max(1, cost/shares)
	byteShare := max(1, bytes/shares)
	for i := 0; i < len(p.queues) && cost > 0 && bytes > 0; i++ {
		takeFrom(&p.queues[p.next], costShare, byteShare)
		p.next = (p.next + 1) % len(p.queues)
	}
	slices.SortFunc(batch, func(a, b queue.Outcome) int { return cmp.Compare(a.Row.ID, b.Row.ID) })
	return batch
}

func (p *pending) waitingSubscribers() (n int) {
	for _, q := range p.queues {
		if len(q.list) > 0 {
			n++
		}
	}
	return n
}

// prefixFor returns the number of leading outcomes that use up the given shares, and their cost and
// size. The last of them may exceed a share.
func (q *outcomeQueue) prefixFor(costShare, byteShare int) (n, cost, bytes int) {
	n = q.stuck
	for n < len(q.list) && cost < costShare && bytes <= byteShare {
		cost += costOf(q.list[n])
		bytes += len(q.list[n].Row.Payload)
		n++
	}
	return n, cost, bytes
}

// putBack returns unwritten outcomes to the front of their queues. stuck is true if they failed
// because their rows were rejected or locked.
func (p *pending) putBack(rest []queue.Outcome, stuck bool) {
	byQueue := make(map[*outcomeQueue][]queue.Outcome)
	for _, o := range rest {
		q := p.queueOf(o)
		byQueue[q] = append(byQueue[q], o)
		p.count(o, 1)
	}
	for q, list := range byQueue {
		q.list = slices.Insert(q.list, 0, list...)
		if stuck {
			q.stuck = len(list)
		}
	}
}
