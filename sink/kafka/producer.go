package kafka

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer numbers the batches of one delivery at a time, so that a broker drops a batch that is
// sent twice. It never gives two batches of a partition the same id, epoch and sequence number:
// the broker would confirm the second without storing it.
type producer struct {
	id        int64
	epoch     int16
	sequences map[partition]int32 // nil while the producer has no id
	// generation is that of the [topicCache] when the producer got its id.
	generation int64
	refusedAt  time.Time
}

// register asks for a producer id if there is none. Order does not depend on the id, so after a
// refusal the batches go without one for a while.
func (p *producer) register(ctx context.Context, s *Sink) {
	// If a topic has vanished, the cluster may be new, and give the same id to another client.
	if generation := s.topics.generation.Load(); generation != p.generation {
		*p = producer{generation: generation}
	}
	if p.sequences != nil || !s.options.idempotent || time.Since(p.refusedAt) < topicRefreshInterval {
		return
	}
	response, err := askAny(ctx, s.client, func(ctx context.Context, to kmsg.Requestor) (*kmsg.InitProducerIDResponse, error) {
		return kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, to)
	})
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	switch {
	case err == nil:
		p.id = response.ProducerID
		p.epoch = response.ProducerEpoch
		p.sequences = make(map[partition]int32)
	case !kerr.IsRetriable(err):
		p.refusedAt = time.Now()
	}
}

func (p *producer) stamp(header *kmsg.RecordBatch, to partition) {
	if p.sequences[to] > math.MaxInt32-header.NumRecords {
		p.restartSequences()
	}
	if p.sequences == nil {
		header.ProducerID = -1
		header.ProducerEpoch = -1
		header.FirstSequence = -1
		return
	}
	header.ProducerID = p.id
	header.ProducerEpoch = p.epoch
	header.FirstSequence = p.sequences[to]
	p.sequences[to] += header.NumRecords
}

// restartSequences begins a new epoch, as a broker demands after a gap in the sequence numbers.
func (p *producer) restartSequences() {
	clear(p.sequences)
	p.epoch++
	if p.epoch == math.MaxInt16 {
		*p = producer{}
	}
}
