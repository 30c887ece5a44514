package kafka

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/outbox/outbox/dispatch"
)

// showsDataLoss reports whether the broker lacks records that it has confirmed before this batch,
// and has not deleted them for their age.
func (b *batch) showsDataLoss() bool {
	missed := errors.Is(b.err, kerr.OutOfOrderSequenceNumber) || errors.Is(b.err, kerr.UnknownProducerID)
	expired := b.sequence != nil && b.logStart > 0 && b.logStart >= b.sequence.endOffset
	return missed && !expired
}

// reportDataLoss tells the log and the program that a broker has lost confirmed records.
func (s *kafkaSink) reportDataLoss(b *batch) {
	if !s.logged.Lately(fmt.Sprint("lost ", b.partition), time.Now()) {
		s.log.Warn().Stringer("sink", s).Str("topic", b.topic).Int32("partition", b.number).Err(b.err).
			Msg("records_may_be_lost: the broker lacks records that it has confirmed; replay the recent events")
	}
	o := s.options
	switch {
	case o.stopsOnDataLoss:
		err := fmt.Errorf("produce to %s: kgo.StopProducerOnDataLossDetected has stopped the sink: topic %s: %w", s.name, b.topic, b.err)
		o.stopped.Store(&err)
	case o.onDataLoss != nil:
		go o.onDataLoss(b.topic, b.number) // as franz-go does, so it may block
	}
}

func (o *producerOptions) checkStopped() error {
	if err := o.stopped.Load(); err != nil {
		return dispatch.Unavailable(*err)
	}
	return nil
}
