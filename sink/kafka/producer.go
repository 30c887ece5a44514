package kafka

import (
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer numbers the batches of one delivery at a time, so that a broker drops a batch that is
// sent twice. It never gives two batches of a partition the same id, epoch and sequence number:
// the broker would confirm the second without storing it.
type producer struct {
	id        int64
	epoch     int16
	sequences map[partition]int32 // nil while the producer has no id
}

// register asks for a producer id if there is none. Order does not depend on the id, so after a
// refusal the batches go without one, and the next delivery asks again.
func (p *producer) register(ctx context.Context, s *Sink) {
	if p.sequences != nil || !s.options.idempotent {
		return
	}
	response, err := askAny(ctx, s.client, func(ctx context.Context, to kmsg.Requestor) (*kmsg.InitProducerIDResponse, error) {
		return kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, to)
	})
	if err == nil && response.ErrorCode == 0 {
		*p = producer{id: response.ProducerID, epoch: response.ProducerEpoch, sequences: make(map[partition]int32)}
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
