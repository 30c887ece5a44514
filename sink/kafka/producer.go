package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/sink"
)

// producer numbers the batches of one delivery at a time, so that a broker drops a batch that it
// gets twice, or too late. It never gives two batches of a partition the same id, epoch and
// sequence number: the broker would confirm the second without storing it.
type producer struct {
	sequences map[partitionLog]*sequence
	// start is the beginning of a new sequence. It is nil while the producer has no id.
	start *sequence
	// generation is that of the [topicCache] when the producer got its id.
	generation int64
}

// partitionLog tells a partition from that of an earlier topic with the same name.
type partitionLog struct {
	partition
	topicID [16]byte
}

// sequence is a producer's numbering in one partition. It keeps its id when the producer gets a new
// one, because only a higher epoch of the same id fences off a late request.
type sequence struct {
	id        int64
	epoch     int16
	next      int32
	endOffset int64 // where the latest confirmed batch ends
}

// register asks for a producer id if there is none, and returns an error if it gets none.
func (d *delivery) register(ctx context.Context, batches []*batch) error {
	s := d.sink
	p := d.producer
	// If a topic has vanished, the cluster may be new, and give the same id to another client.
	if generation := s.topics.generation.Load(); generation != p.generation {
		p.generation = generation
		p.start = nil
	}
	for p.start == nil && s.options.idempotent {
		refusal := p.askForID(ctx, s)
		if refusal == nil {
			s.failures.clear(producerIDs)
			break
		}
		request := kmsg.MetadataRequest{IncludeTopicAuthorizedOperations: true}
		for _, name := range topicsOf(batches) {
			request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
		response, err := s.metadata(ctx, request)
		if err != nil {
			return err
		}
		// Kafka gives no id to a user who may write to no topic.
		if errors.Is(refusal, kerr.ClusterAuthorizationFailed) && !slices.ContainsFunc(response.Topics, maybeWritable) {
			return kerr.TopicAuthorizationFailed
		}
		recent := s.failures.add(producerIDs)
		if !recent || !isTransient(refusal) {
			return noProducerID(refusal)
		}
		d.pause(ctx)
	}
	return nil
}

// noProducerID does not wrap refusal, whose code must not be taken for the result of a record.
func noProducerID(refusal error) error {
	advice := "if these brokers have no idempotent producers, accept repeats and disorder with ?idempotent=false"
	if errors.Is(refusal, kerr.ClusterAuthorizationFailed) {
		advice = "grant IdempotentWrite on the cluster, or accept repeats and disorder with ?idempotent=false"
	}
	return fmt.Errorf("the sink gets no producer id (%s): %s", sink.Broken(refusal).Error(), advice)
}

func (p *producer) askForID(ctx context.Context, s *kafkaSink) error {
	response, err := askAny(ctx, s.client, func(ctx context.Context, to kmsg.Requestor) (*kmsg.InitProducerIDResponse, error) {
		return kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, to)
	})
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	if err == nil {
		p.start = &sequence{id: response.ProducerID, epoch: response.ProducerEpoch}
	}
	return err
}

// stamp gives a batch the next numbers of its partition.
func (p *producer) stamp(header *kmsg.RecordBatch, b *batch) {
	if q := p.sequences[b.log()]; q != nil && q.next > math.MaxInt32-header.NumRecords {
		p.restart(b)
	}
	if p.sequences[b.log()] == nil && p.start != nil {
		p.sequences[b.log()] = new(*p.start)
	}
	b.sequence = p.sequences[b.log()]
	if b.sequence == nil {
		header.ProducerID = -1
		header.ProducerEpoch = -1
		header.FirstSequence = -1
		return
	}
	header.ProducerID = b.sequence.id
	header.ProducerEpoch = b.sequence.epoch
	header.FirstSequence = b.sequence.next
	b.sequence.next += header.NumRecords
}

// restart begins a new epoch in the partition of a batch that is given up, as a broker demands
// after a gap in the sequence numbers. If the broker has refused a new epoch, it takes a new id.
func (p *producer) restart(b *batch) {
	q := p.sequences[b.log()]
	if q == nil {
		return
	}
	epochRefused := classOf(b.err) == outOfSequence && int(q.next) == len(b.records)
	q.next = 0
	q.epoch++
	if epochRefused || q.epoch == math.MaxInt16 {
		p.forget(b)
	}
}

// forget makes the next batch of b's partition go under a new id.
func (p *producer) forget(b *batch) {
	delete(p.sequences, b.log())
	p.start = nil
}
