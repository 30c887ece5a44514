package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/message"
)

// maxDeliveries limits the deliveries that run at once, and so the requests in flight to a broker.
const maxDeliveries = 5

// errPending is the result of a record until a broker confirms it, or the sink gives up.
var errPending = dispatch.Unavailable(errors.New("the event was not sent"))

// outgoing is a record to be sent, with its result.
type outgoing struct {
	record *kgo.Record
	size   int
	// previous is the aggregate's nearest earlier record that is not confirmed, or nil.
	previous *outgoing
	// maxBatch, unless zero, limits the number of records in a batch that begins with this one.
	maxBatch int
	// planned is true while the record is in a batch that has no result yet.
	planned bool
	err     error
}

func (o *outgoing) isDone() bool { return o.err != errPending }

// produce sends events, and returns an error or nil for each.
func (s *Sink) produce(ctx context.Context, events []*event.Event) []error {
	if err := s.checkQuota(); err != nil {
		return slices.Repeat([]error{err}, len(events))
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()

	results := make([]outgoing, len(events))
	records := make([]*outgoing, 0, len(events))
	for _, run := range message.Runs(events) {
		var previous *outgoing
		for _, i := range run {
			r := s.record(ctx, events[i])
			s.options.begin(ctx, r)
			o := &results[i]
			*o = outgoing{record: r, size: recordSize(r), previous: previous, err: errPending}
			if err := s.checkSize(o); err != nil {
				o.err = err
			}
			records = append(records, o)
			previous = o
		}
	}
	s.deliverInTurn(ctx, records)

	for _, o := range records {
		s.options.end(o.record, o.err)
	}
	errs := make([]error, len(events))
	for i, o := range results {
		errs[i] = o.err
	}
	return errs
}

func (s *Sink) checkSize(o *outgoing) error {
	if limit := min(s.maxBytes, s.options.maxRequestBytes); o.size > limit {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, and the option max-bytes allows %d", s.name, o.size, limit))
	}
	if n := len(o.record.Topic); n > maxTopicBytes {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the topic's name would have %d bytes, and Kafka allows %d", s.name, n, maxTopicBytes))
	}
	return nil
}

// queue holds the idle producers, and the delivery that waits for one.
type queue struct {
	producers chan *producer

	mu   sync.Mutex
	next *delivery
}

// deliverInTurn delivers records as soon as a producer is idle. Calls that wait at the same time
// share one delivery, because a broker handles the requests of a connection one after another.
func (s *Sink) deliverInTurn(ctx context.Context, records []*outgoing) {
	q := &s.queue
	q.mu.Lock()
	if d := q.next; d != nil {
		d.records = append(d.records, records...)
		q.mu.Unlock()
		<-d.done
		return
	}
	d := &delivery{sink: s, records: slices.Clone(records), done: make(chan struct{})}
	q.next = d
	q.mu.Unlock()
	defer close(d.done)

	d.producer = <-q.producers // the running deliveries time out before this one
	defer func() { q.producers <- d.producer }()
	q.mu.Lock()
	q.next = nil
	q.mu.Unlock()
	d.run(ctx)
}
