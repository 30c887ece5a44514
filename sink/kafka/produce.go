package kafka

import (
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

// outgoing is a record to be sent, with the result of its last attempt.
type outgoing struct {
	record *kgo.Record
	// index is the position of the record's event in the delivery.
	index int
	// firstFailed is the index of the aggregate's first failed event, or the number of events if
	// none has failed. All records of an aggregate share it.
	firstFailed *int
	err         error
}

// isBlocked reports whether an earlier record of the aggregate has failed.
func (o *outgoing) isBlocked() bool { return *o.firstFailed < o.index }

// hasStaleTopicID reports whether the record failed because its topic was deleted and recreated.
// The client would keep rejecting that topic, and must be replaced.
func (o *outgoing) hasStaleTopicID() bool { return errors.Is(o.err, kerr.UnknownTopicID) }

// delivery is the state of one call of Handle or HandleBatch.
type delivery struct {
	sink *Sink
	// errs holds the result of each event.
	errs []error
	// maxSendBytes limits the total size of the records that are sent together.
	maxSendBytes int
	// timeoutCause explains a timeout. It pings the brokers at most once.
	timeoutCause func() error
}

// produce sends events, and returns an error or nil for each. It uses the shared client if each
// event has a different aggregate and all fit into one batch. Otherwise it needs an exclusive
// producer: see [clients].
func (s *Sink) produce(ctx context.Context, events []*event.Event) []error {
	if err := s.checkQuota(); err != nil {
		return slices.Repeat([]error{err}, len(events))
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	d := delivery{
		sink:         s,
		errs:         make([]error, len(events)),
		maxSendBytes: math.MaxInt,
		timeoutCause: sync.OnceValue(func() error {
			if err := s.quickPing(ctx); err != nil {
				return err
			}
			return fmt.Errorf("no broker has confirmed it within %s: is a disk full? The broker's log says why", deliveryTimeout)
		}),
	}

	runs := message.Runs(events)
	records := d.prepare(ctx, events, runs)
	if len(runs) == len(events) && d.countFitting(records) == len(records) {
		records = d.sendShared(ctx, records)
	}
	if len(records) > 0 {
		d.sendInOrder(ctx, records)
	}
	return d.errs
}

// prepare builds the records to send. It fails an event that is too large or has an unusable topic,
// and omits the later events of that aggregate.
func (d *delivery) prepare(ctx context.Context, events []*event.Event, runs [][]int) []*outgoing {
	s := d.sink
	now := time.Now()
	records := make([]*outgoing, 0, len(events))
	topics := make(map[string]topicInfo)
	for _, run := range runs {
		firstFailed := new(len(events))
		for _, i := range run {
			r := s.record(ctx, events[i])
			d.errs[i] = s.checkSize(r)
			if d.errs[i] != nil {
				break // the worker redelivers the later events of the aggregate
			}

			t, described := topics[r.Topic]
			if !described {
				t = s.describeTopic(ctx, r.Topic)
				topics[r.Topic] = t
			}
			o := &outgoing{record: r, index: i, firstFailed: firstFailed}
			if t.err != nil {
				d.fail(o, t.err)
				break
			}
			if t.maxBytes < s.maxBytes { // the client's batches would be too large
				d.maxSendBytes = min(d.maxSendBytes, t.maxBytes)
			}
			s.warnOfAge(r, t, now)
			records = append(records, o)
		}
	}
	return records
}

func (s *Sink) checkSize(r *kgo.Record) error {
	if n := recordSize(r); n > s.maxBytes {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, and the option max-bytes allows %d", s.name, n, s.maxBytes))
	}
	if n := len(r.Topic); n > maxTopicBytes {
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the topic's name would have %d bytes, and Kafka allows %d", s.name, n, maxTopicBytes))
	}
	return nil
}

// countFitting returns the number of leading records that fit into maxSendBytes. An oversized
// record is still sent, alone, because it may fit after compression.
func (d *delivery) countFitting(records []*outgoing) int {
	bytesLeft := d.maxSendBytes
	for i, o := range records {
		bytesLeft -= recordSize(o.record)
		if bytesLeft < 0 {
			return max(i, 1)
		}
	}
	return len(records)
}

// sendShared sends records of different aggregates through the shared client. It returns the
// records that must be resent: see recordFailures.
func (d *delivery) sendShared(ctx context.Context, records []*outgoing) []*outgoing {
	client := d.sink.clients.shared.Load()
	d.enqueue(ctx, client, records).Wait()
	if slices.ContainsFunc(records, (*outgoing).hasStaleTopicID) {
		d.sink.clients.replace(client)
	}
	return d.recordFailures(records, false)
}

// sendInOrder sends records through an exclusive producer. It never sends a record after an earlier
// record of the same aggregate has failed.
func (d *delivery) sendInOrder(ctx context.Context, records []*outgoing) {
	p, err := d.sink.clients.acquire(ctx)
	if err != nil {
		d.failAll(records, err)
		return
	}
	defer func() { d.sink.clients.release(p, slices.ContainsFunc(records, (*outgoing).hasStaleTopicID)) }()
	for remaining := slices.Clone(records); len(remaining) > 0; {
		n := d.countFitting(remaining)
		// End the chunk at the first record of a topic that the client has not loaded. The client
		// assigns such records to partitions while it is already sending, which could reorder them.
		if i := slices.IndexFunc(remaining[:n], func(o *outgoing) bool { return !p.loadedTopics[o.record.Topic] }); i >= 0 {
			n = i + 1
		}
		d.sendBisecting(ctx, p, remaining[:n])

		// Drop the blocked records. If the last record's whole topic has failed, fail the other
		// records for that topic without sending them.
		last := remaining[n-1]
		remaining = slices.DeleteFunc(remaining[n:], func(o *outgoing) bool {
			if last.err == nil || isAny(last.err, recordErrors) || o.record.Topic != last.record.Topic {
				return o.isBlocked()
			}
			d.fail(o, last.err)
			return true
		})
	}
}

// sendBisecting sends records, and bisects a rejected batch until it finds the offending record.
func (d *delivery) sendBisecting(ctx context.Context, p *producer, records []*outgoing) {
	records = slices.DeleteFunc(slices.Clone(records), (*outgoing).isBlocked)
	if err := ctx.Err(); err != nil || len(records) == 0 {
		d.failAll(records, err)
		return
	}

	p.responses.Lock()
	pending := d.enqueue(ctx, p.Client, records)
	p.responses.Unlock()
	// Canceling ctx fails the records only while a flush runs, so the flush must outlast ctx.
	_ = p.Flush(context.WithoutCancel(ctx))
	pending.Wait()
	if last := records[len(records)-1]; last.err == nil {
		p.loadedTopics[last.record.Topic] = true
	}

	suspects := d.recordFailures(records, len(records) == 1)
	d.sendBisecting(ctx, p, suspects[:len(suspects)/2])
	d.sendBisecting(ctx, p, suspects[len(suspects)/2:])
}

// enqueue passes records to client. The returned group is done when each record has its result.
func (d *delivery) enqueue(ctx context.Context, client *kgo.Client, records []*outgoing) *sync.WaitGroup {
	var pending sync.WaitGroup
	pending.Add(len(records))
	for _, o := range records {
		client.Produce(ctx, o.record, func(_ *kgo.Record, err error) {
			o.err = err
			if err == nil {
				d.sink.watch.Confirmed()
			}
			pending.Done()
		})
	}
	return &pending
}

// recordFailures records the definite failures. It returns the suspects, which may have failed only
// because of another record in their batch. alone is true if the batch had just one record.
func (d *delivery) recordFailures(records []*outgoing, alone bool) (suspects []*outgoing) {
	for _, o := range records {
		if o.err == nil {
			continue
		}
		d.sink.topics.Delete(o.record.Topic)
		if !alone && isAny(o.err, recordErrors) {
			suspects = append(suspects, o)
		} else {
			d.fail(o, o.err)
		}
	}
	return suspects
}

// fail records err as the result of o, and blocks the later records of its aggregate.
func (d *delivery) fail(o *outgoing, err error) {
	if errors.Is(err, context.DeadlineExceeded) {
		err = d.timeoutCause()
	}
	d.errs[o.index] = d.sink.classify(o.record, err)
	*o.firstFailed = min(*o.firstFailed, o.index)
}

func (d *delivery) failAll(records []*outgoing, err error) {
	for _, o := range records {
		d.fail(o, err)
	}
}
