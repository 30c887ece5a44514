package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/message"
)

// outgoing is a record on its way to the brokers.
type outgoing struct {
	record  *kgo.Record
	index   int  // of its event
	stopped *int // the index of the first event of its aggregate that has failed for good
	err     error
}

// held reports whether an earlier record of the aggregate has failed.
func (o *outgoing) held() bool { return *o.stopped < o.index }

// stale reports whether the client is of no more use: it refuses a topic that was made again.
func (o *outgoing) stale() bool { return errors.Is(o.err, kerr.UnknownTopicID) }

// call is the delivery of some events.
type call struct {
	sink    *Sink
	errs    []error
	room    int          // how many bytes may be under way at once
	silence func() error // why the brokers do not answer
}

func (s *Sink) produce(ctx context.Context, events []*event.Event) []error {
	if err := s.throttled(); err != nil {
		return slices.Repeat([]error{err}, len(events))
	}
	ctx, cancel := context.WithTimeout(ctx, deliverWithin)
	defer cancel()
	c := call{sink: s, errs: make([]error, len(events)), room: math.MaxInt, silence: sync.OnceValue(func() error {
		return cmp.Or(s.refusal(ctx), fmt.Errorf("no broker has confirmed it within %s: is a disk full? The broker's log says why", deliverWithin))
	})}
	runs := message.Runs(events)
	records := c.prepare(ctx, events, runs)
	if len(runs) == len(events) && c.fitting(records) == len(records) {
		records = c.sendShared(ctx, records)
	}
	if len(records) > 0 {
		c.sendInOrder(ctx, records)
	}
	return c.errs
}

// prepare returns the records that have a chance.
func (c *call) prepare(ctx context.Context, events []*event.Event, runs [][]int) []*outgoing {
	s := c.sink
	now := time.Now()
	records := make([]*outgoing, 0, len(events))
	topics := make(map[string]topic)
	for _, run := range runs {
		stopped := new(len(events))
		for _, i := range run {
			r := s.record(ctx, events[i])
			c.errs[i] = s.checkSize(r)
			if c.errs[i] != nil {
				break // the later ones come again
			}
			t, described := topics[r.Topic]
			if !described {
				t = s.describe(ctx, r.Topic)
				topics[r.Topic] = t
			}
			o := &outgoing{record: r, index: i, stopped: stopped}
			if t.err != nil {
				c.fail(o, t.err)
				break
			}
			if t.maxBytes < s.maxBytes { // the client's batches would be too large
				c.room = min(c.room, t.maxBytes)
			}
			s.warnOfAge(r, t, now)
			records = append(records, o)
		}
	}
	return records
}

func (s *Sink) checkSize(r *kgo.Record) error {
	if n := size(r); n > s.maxBytes {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, and the option max-bytes allows %d", s.name, n, s.maxBytes))
	}
	if n := len(r.Topic); n > longestTopic {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the topic's name would have %d bytes, and Kafka allows %d", s.name, n, longestTopic))
	}
	return nil
}

// fitting returns how many of the first records may go together. One that is too large goes alone:
// it may fit once it is compressed.
func (c *call) fitting(records []*outgoing) int {
	room := c.room
	for i, o := range records {
		room -= size(o.record)
		if room < 0 {
			return max(i, 1)
		}
	}
	return len(records)
}

// sendShared sends records of different aggregates, and returns the suspects.
func (c *call) sendShared(ctx context.Context, records []*outgoing) []*outgoing {
	client := c.sink.clients.shared.Load()
	c.enqueue(ctx, client, records).Wait()
	if slices.ContainsFunc(records, (*outgoing).stale) {
		c.sink.clients.replace(client)
	}
	return c.settle(records, false)
}

// sendInOrder sends no record after a failed one of its aggregate.
func (c *call) sendInOrder(ctx context.Context, records []*outgoing) {
	p, err := c.sink.clients.borrow(ctx)
	if err != nil {
		c.failAll(records, err)
		return
	}
	defer func() { c.sink.clients.giveBack(p, slices.ContainsFunc(records, (*outgoing).stale)) }()
	for left := slices.Clone(records); len(left) > 0; {
		n := c.fitting(left)
		// The client sorts the records of a new topic into partitions while it already sends.
		if i := slices.IndexFunc(left[:n], func(o *outgoing) bool { return !p.known[o.record.Topic] }); i >= 0 {
			n = i + 1
		}
		c.sendHalving(ctx, p, left[:n])
		last := left[n-1]
		left = slices.DeleteFunc(left[n:], func(o *outgoing) bool {
			if last.err == nil || isAny(last.err, ofRecord) || o.record.Topic != last.record.Topic {
				return o.held()
			}
			c.fail(o, last.err) // it would fare the same
			return true
		})
	}
}

// sendHalving sends records, and halves a refused batch until it has the record that is the cause.
func (c *call) sendHalving(ctx context.Context, p *producer, records []*outgoing) {
	records = slices.DeleteFunc(slices.Clone(records), (*outgoing).held)
	if err := ctx.Err(); err != nil || len(records) == 0 {
		c.failAll(records, err)
		return
	}
	p.responses.Lock()
	answers := c.enqueue(ctx, p.Client, records)
	p.responses.Unlock()
	_ = p.Flush(context.WithoutCancel(ctx)) // the records end with ctx, but only during a flush
	answers.Wait()
	if last := records[len(records)-1]; last.err == nil {
		p.known[last.record.Topic] = true
	}
	suspects := c.settle(records, len(records) == 1)
	c.sendHalving(ctx, p, suspects[:len(suspects)/2])
	c.sendHalving(ctx, p, suspects[len(suspects)/2:])
}

func (c *call) enqueue(ctx context.Context, client *kgo.Client, records []*outgoing) *sync.WaitGroup {
	var answers sync.WaitGroup
	answers.Add(len(records))
	for _, o := range records {
		client.Produce(ctx, o.record, func(_ *kgo.Record, err error) {
			o.err = err
			if err == nil {
				c.sink.watch.Confirmed()
			}
			answers.Done()
		})
	}
	return &answers
}

// settle notes the failures. It returns the suspects: records that may have failed for a neighbour.
func (c *call) settle(records []*outgoing, alone bool) (suspects []*outgoing) {
	for _, o := range records {
		if o.err == nil {
			continue
		}
		c.sink.topics.Delete(o.record.Topic)
		if !alone && isAny(o.err, ofRecord) {
			suspects = append(suspects, o)
		} else {
			c.fail(o, o.err)
		}
	}
	return suspects
}

func (c *call) fail(o *outgoing, err error) {
	if errors.Is(err, context.DeadlineExceeded) {
		err = c.silence()
	}
	c.errs[o.index] = c.sink.explain(o.record, err)
	*o.stopped = min(*o.stopped, o.index)
}

func (c *call) failAll(records []*outgoing, err error) {
	for _, o := range records {
		c.fail(o, err)
	}
}
