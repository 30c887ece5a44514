package settle

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/poller/internal/queue"
)

// pending has the outcomes that wait for a write, in one queue per subscriber. It is pure.
//
// A write takes the front of each queue. So the outcomes of an aggregate are committed in their
// order, and a subscriber that fails thousands of events delays no other one's marks.
type pending struct {
	queues   []outcomes // by subscriber
	next     int        // the queue that the next write begins with
	outcomes int
	cost     int
	bytes    int // of their payloads
}

// outcomes is the queue of one subscriber.
type outcomes struct {
	list []queue.Outcome
	// stuck counts the outcomes at the front that the database has refused or found locked. They do
	// not count against the size of a write, or they could keep the others from their turn.
	stuck int
}

const (
	// rowCost is the cost of an outcome that writes a row of its own. A plain success costs 1.
	rowCost = 32
	// writeCost bounds one write to a thousand such rows, which take the server about 0.1 s.
	writeCost = 1000 * rowCost
)

func costOf(o queue.Outcome) int {
	if o.WritesRow() {
		return rowCost
	}
	return 1
}

func (p *pending) add(o queue.Outcome) {
	for len(p.queues) <= o.Row.Subscriber {
		p.queues = append(p.queues, outcomes{})
	}
	q := &p.queues[o.Row.Subscriber]
	q.list = append(q.list, o)
	p.count(o, 1)
}

// count records that an outcome has joined the queues (1), or left them (-1).
func (p *pending) count(o queue.Outcome, sign int) {
	p.outcomes += sign
	p.cost += sign * costOf(o)
	p.bytes += sign * len(o.Row.Payload)
}

// take appends the outcomes of one write to batch, and sorts them by id. If not all outcomes fit
// into a cost and a number of bytes, the subscribers get equal shares. It takes at least one.
func (p *pending) take(batch []queue.Outcome, cost, bytes int) []queue.Outcome {
	shares := 1
	if p.cost > cost || p.bytes > bytes {
		shares = max(1, p.waitingSubscribers())
	}
	costShare := max(1, cost/shares)
	byteShare := max(1, bytes/shares)
	for i := 0; i < len(p.queues) && cost > 0 && bytes > 0; i++ {
		q := &p.queues[p.next]
		p.next = (p.next + 1) % len(p.queues)
		n, spentCost, spentBytes := q.fitting(costShare, byteShare)
		cost -= spentCost
		bytes -= spentBytes
		for _, o := range q.list[:n] {
			p.count(o, -1)
		}
		batch = append(batch, q.list[:n]...)
		q.list = slices.Delete(q.list, 0, n)
		q.stuck = 0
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

// fitting returns how many outcomes from the front use up a share, and their cost and bytes.
func (q *outcomes) fitting(costShare, byteShare int) (n, cost, bytes int) {
	for n = q.stuck; n < len(q.list) && cost < costShare && bytes <= byteShare; n++ {
		cost += costOf(q.list[n])
		bytes += len(q.list[n].Row.Payload)
	}
	return n, cost, bytes
}

// putBack returns outcomes that were not written to the front of their queues.
func (p *pending) putBack(rest []queue.Outcome, stuck bool) {
	bySubscriber := make(map[int][]queue.Outcome)
	for _, o := range rest {
		bySubscriber[o.Row.Subscriber] = append(bySubscriber[o.Row.Subscriber], o)
		p.count(o, 1)
	}
	for subscriber, list := range bySubscriber {
		q := &p.queues[subscriber]
		q.list = slices.Insert(q.list, 0, list...)
		if stuck {
			q.stuck = len(list)
		}
	}
}
