package kafka

import (
	"context"
	"slices"
	"sync"
)

// maxDeliveries limits the deliveries that run at once.
const maxDeliveries = 5

// pool gives each delivery a producer.
//
// A request without a response can still reach the broker, after newer events of its aggregates.
// The broker refuses it only if it has since stored a batch of the same producer id in that
// partition. Until then, those aggregates are pinned: no other producer sends their records.
type pool struct {
	mu       sync.Mutex
	released sync.Cond
	idle     []*producer
	// waiting has the delivery that waits for each producer. The key nil stands for any producer.
	waiting map[*producer]*delivery
	pinned  map[route]map[aggregate]bool
}

type route struct {
	producer *producer
	partition
}

type aggregate struct {
	kind string
	id   [16]byte
}

func newPool() *pool {
	q := &pool{waiting: make(map[*producer]*delivery), pinned: make(map[route]map[aggregate]bool)}
	q.released.L = &q.mu
	for range maxDeliveries {
		q.idle = append(q.idle, &producer{sequences: make(map[partitionLog]*sequence)})
	}
	return q
}

// updatePins records the result of a batch that was sent.
func (q *pool) updatePins(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r := route{b.producer, b.partition}
	switch {
	case b.err == nil:
		delete(q.pinned, r)
	case b.sequence != nil && mayArriveLate(b.err):
		if q.pinned[r] == nil {
			q.pinned[r] = make(map[aggregate]bool)
		}
		for _, o := range b.records {
			q.pinned[r][o.aggregate] = true
		}
	}
}

// producerOf returns the producer to which an aggregate is pinned, or nil.
func (q *pool) producerOf(a aggregate) *producer {
	q.mu.Lock()
	defer q.mu.Unlock()
	for r, aggregates := range q.pinned {
		if aggregates[a] {
			return r.producer
		}
	}
	return nil
}

// deliver runs a delivery as soon as the wanted producer is idle, or any producer if wanted is nil.
// Calls that wait for the same one share a delivery, because a broker handles the requests of a
// connection one after another.
func (q *pool) deliver(ctx context.Context, d *delivery, wanted *producer) {
	q.mu.Lock()
	if shared := q.waiting[wanted]; shared != nil {
		shared.records = append(shared.records, d.records...)
		q.mu.Unlock()
		<-shared.done
		return
	}
	q.waiting[wanted] = d
	suits := func(p *producer) bool { return p == wanted || (wanted == nil && q.waiting[p] == nil) }
	for !slices.ContainsFunc(q.idle, suits) {
		q.released.Wait() // the running deliveries time out
	}
	i := slices.IndexFunc(q.idle, suits)
	d.producer = q.idle[i]
	q.idle = slices.Delete(q.idle, i, i+1)
	delete(q.waiting, wanted)
	q.mu.Unlock()

	defer close(d.done)
	defer q.release(d.producer)
	d.run(ctx)
}

// release makes p the next producer to be used, so that a quiet sink needs only one id.
func (q *pool) release(p *producer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.idle = slices.Insert(q.idle, 0, p)
	q.released.Broadcast()
}
