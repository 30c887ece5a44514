package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
)

// delivery sends records by one rule: a partition gets its next record batch only when the result
// of the previous one is known. Kafka stores a batch whole or not at all, so a record never
// overtakes an earlier one. Concurrent deliveries have different aggregates.
type delivery struct {
	sink     *kafkaSink
	producer *producer
	records  []*outgoing // those without a result
	backoff  time.Duration
	done     chan struct{}
}

func (d *delivery) run(ctx context.Context) {
	d.dropDone()
	for len(d.records) > 0 {
		batches := d.nextBatches(ctx)
		if len(batches) == 0 {
			d.pause(ctx)
		} else {
			batches = d.encode(ctx, batches)
		}
		for len(batches) > 0 {
			d.sink.send(ctx, batches)
			batches = d.settle(ctx, batches)
		}
		d.dropDone()
	}
}

// encode returns the batches ready to be sent, or fails them all.
func (d *delivery) encode(ctx context.Context, batches []*batch) (ready []*batch) {
	err := d.register(ctx, batches)
	for _, b := range batches {
		b.err = err
		if err != nil {
			d.finish(b)
			continue
		}
		b.encode(d.sink.options.compressor)
		ready = append(ready, b)
	}
	return ready
}

// dropDone removes the records that have a result. A failure extends to the later records of its
// aggregate.
func (d *delivery) dropDone() {
	for _, o := range d.records {
		if o.previous != nil && o.previous.err == nil {
			o.previous = o.previous.previous
		}
		if !o.isDone() && o.previous != nil && o.previous.isDone() {
			o.err = o.previous.err
		}
	}
	d.records = slices.DeleteFunc(d.records, (*outgoing).isDone)
}

// nextBatches returns at most one batch for each partition, with its leading records. It fails the
// records of unusable topics.
func (d *delivery) nextBatches(ctx context.Context) []*batch {
	s := d.sink
	names := make(map[string]bool)
	for _, o := range d.records {
		names[o.record.Topic] = true
	}
	topics := s.describeTopics(ctx, slices.Collect(maps.Keys(names)))

	batches := make(map[partition]*batch)
	for _, o := range d.records {
		r := o.record
		t := topics[r.Topic]
		o.planned = false
		if o.previous != nil && !o.previous.planned {
			continue // a record goes with its predecessor, or after it
		}
		if t.err != nil {
			beingCreated := s.create && kerr.IsRetriable(t.err)
			if beingCreated {
				beingCreated = s.failures.add(partition{r.Topic, wholeTopic})
			}
			if !beingCreated {
				o.err = s.classify(r, t.err)
			}
			continue
		}
		if t.compacted && !s.allowsCompaction {
			s.topics.expireSettings(r.Topic) // to notice a repair within seconds
			o.err = dispatch.Blocked(fmt.Errorf("produce to %s: %w", s.name, compactedTopic(r.Topic)))
			continue
		}
		err := s.options.assign(r, t)
		if err != nil {
			o.err = s.classify(r, err)
			continue
		}
		p := partition{r.Topic, r.Partition}
		if batches[p] == nil {
			batches[p] = &batch{partition: p, producer: d.producer, topicInfo: t}
		}
		if batches[p].hasRoomFor(o) {
			batches[p].add(o)
		}
	}
	return slices.Collect(maps.Values(batches))
}

// settle records the results of sent batches, and returns those to send again unchanged, so that
// the broker can recognise a duplicate. Records that are left without a result get new batches.
func (d *delivery) settle(ctx context.Context, batches []*batch) (again []*batch) {
	s := d.sink
	var failed []*batch
	for _, b := range batches {
		switch {
		case b.err == nil:
			s.failures.clear(b.partition)
			if b.sequence != nil {
				b.sequence.endOffset = b.offset + int64(len(b.records))
			}
			s.options.written(b)
			d.finish(b)
		case classOf(b.err).mayBeOneRecord():
			d.producer.restart(b)
			d.bisect(b)
		default:
			failed = append(failed, b)
		}
	}
	if len(failed) == 0 {
		return nil
	}

	d.pause(ctx)
	topics := s.refreshTopics(ctx, topicsOf(failed), false)
	for _, b := range failed {
		t := topics[b.topic]
		recent := s.failures.add(b.partition)
		retry := recent && isTransient(b.err) && ctx.Err() == nil
		topicChanged := errors.Is(t.err, kerr.UnknownTopicOrPartition) || t.err == nil && !t.hasPartitionsOf(b.topicInfo)
		if b.showsDataLoss() && !topicChanged {
			s.reportDataLoss(b)
			retry = retry && !s.options.stopsOnDataLoss
		}
		switch {
		case topicChanged && b.topicInfo.id == [16]byte{}: // the cluster may be new
			d.producer.forget(b)
		case topicChanged, retry && classOf(b.err) == outOfSequence:
			d.producer.restart(b)
		case b.hasNewLeaderIn(t):
			b.topicInfo = t
			again = append(again, b)
		case retry:
			again = append(again, b)
		default:
			if unreachable, ok := errors.AsType[*brokerError](b.err); ok {
				unreachable.othersAnswer = t.err == nil && len(s.client.DiscoveredBrokers()) > 1
			}
			d.producer.restart(b)
			d.finish(b)
		}
	}
	return again
}

// bisect halves a refused batch, until the record that is at fault fails alone.
func (d *delivery) bisect(b *batch) {
	if len(b.records) == 1 {
		d.finish(b)
		return
	}
	for _, o := range b.records {
		o.maxBatch = (len(b.records) + 1) / 2
	}
	d.sink.topics.expireSettings(b.topic)
}

// finish makes the result of a batch the result of its records.
func (d *delivery) finish(b *batch) {
	err := d.sink.classify(b.records[0].record, b.err)
	for _, o := range b.records {
		o.err = err
	}
}

// pause waits before a retry: not at all the first time, and then up to half a second.
func (d *delivery) pause(ctx context.Context) {
	_ = pause.For(ctx, d.backoff)
	d.backoff = min(2*d.backoff+10*time.Millisecond, 500*time.Millisecond)
}
