package kafka

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
)

// slowRequest is the time after which the sink considers that a request's broker may hang.
const slowRequest = time.Second

// whileLeading returns a context that ends when a batch's leader is replaced, or found to be hung.
// A broker that hangs never reports its replacement, so a slow request polls the other brokers.
func (s *kafkaSink) whileLeading(ctx context.Context, batches []*batch) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	timer := time.AfterFunc(slowRequest, func() {
		defer close(ended)
		for ctx.Err() == nil {
			topics := s.refreshTopics(ctx, topicsOf(batches), false)
			for _, b := range batches {
				if b.hasNewLeaderIn(topics[b.topic]) || s.isHung(b.leader()) {
					cancel()
				}
			}
			_ = pause.For(ctx, slowRequest)
		}
	})
	return ctx, func() {
		cancel()
		prevented := timer.Stop()
		if !prevented {
			<-ended
		}
	}
}

// markHung makes the batches for a broker fail at once, so that other partitions do not wait for
// their timeouts. The broker counts as hung for as long as pings fail slowly too.
func (s *kafkaSink) markHung(broker node) {
	_, marked := s.hung.LoadOrStore(broker, true)
	if marked {
		return
	}
	go func() {
		defer s.hung.Delete(broker)
		for {
			began := time.Now()
			err := s.ping(s.client.Context(), broker.id)
			if err == nil || time.Since(began) < slowRequest {
				return
			}
		}
	}()
}

func (s *kafkaSink) isHung(broker node) bool {
	_, hung := s.hung.Load(broker)
	return hung
}

func (s *kafkaSink) ping(ctx context.Context, brokerID int32) error {
	_, err := s.client.Broker(int(brokerID)).Request(ctx, new(noTopics))
	return err
}
