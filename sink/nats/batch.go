package nats

import (
	"context"
	"slices"
	"strings"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

const (
	// minBatchRun is the minimum number of events of one aggregate for a JetStream batch to pay
	// off.
	minBatchRun = 5
	// A stream deduplicates only messages that are published individually, so batches are disabled
	// while duplicates are likely. After its start, a worker can repeat the events of a crashed
	// predecessor. After a failed batch, the events of that batch are retried.
	noBatchAfterStart   = time.Second
	noBatchAfterFailure = 30 * time.Second
)

// tryPublishBatch publishes messages as a JetStream batch, if batches are currently possible. It
// returns the number of leading messages that are known to be stored. The server stops at the first
// message that it rejects.
func (s *natsSink) tryPublishBatch(messages []*client.Msg) (n int) {
	s.noBatchUntil.CompareAndSwap(0, time.Now().Add(noBatchAfterStart).UnixNano())
	if time.Now().UnixNano() < s.noBatchUntil.Load() || !s.supportsBatches() || slices.ContainsFunc(messages, s.tooLarge) {
		return 0
	}
	n, err := s.publishBatch(messages)
	if err != nil || n < len(messages) { // the client returns no error for a partial batch
		s.noBatchUntil.Store(time.Now().Add(noBatchAfterFailure).UnixNano())
	}
	return n
}

func (s *natsSink) publishBatch(messages []*client.Msg) (n int, err error) {
	batch, err := jetstreamext.NewFastPublisher(s.js, jetstreamext.FastPublishFlowControl{
		Flow:               100,
		MaxOutstandingAcks: 3,
		AckTimeout:         responseTimeout / 2,
	})
	if err != nil {
		return 0, err
	}
	last := len(messages) - 1
	for _, m := range messages[:last] {
		ack, err := batch.AddMsg(m)
		if err != nil {
			return n, err
		}
		s.Confirmed()
		n = int(ack.AckSequence) // acknowledgements are cumulative
	}
	ctx, cancel := context.WithTimeout(s.session.Load().ctx, responseTimeout)
	defer cancel()
	err = s.denials.guard(ctx, messages[last].Subject, func(ctx context.Context) error {
		ack, err := batch.CommitMsg(ctx, messages[last])
		if err == nil {
			n = int(ack.BatchSize)
		}
		return err
	})
	return n, err
}

// supportsBatches reports whether one stream covers all of the sink's subjects and allows batch
// publishing. The result is cached for the session.
func (s *natsSink) supportsBatches() bool {
	session := s.session.Load()
	session.checkBatches.Do(func() {
		ctx, cancel := context.WithTimeout(session.ctx, listTimeout)
		defer cancel()
		name, err := s.streamName(ctx, s.filter)
		if err != nil {
			return
		}
		config, err := s.streamConfig(ctx, name)
		session.supportsBatches = err == nil && config.AllowBatchPublish && streamCovers(config, s.filter)
	})
	return session.supportsBatches
}

// streamCovers reports whether stream captures every subject that matches pattern.
func streamCovers(stream jetstream.StreamConfig, pattern string) bool {
	return slices.ContainsFunc(stream.Subjects, func(subject string) bool { return covers(subject, pattern) })
}

// covers reports whether subject matches everything that pattern matches. Both can have wildcards.
func covers(subject, pattern string) bool {
	subjectTokens := strings.Split(subject, ".")
	patternTokens := strings.Split(pattern, ".")
	for i, token := range subjectTokens {
		switch {
		case i == len(patternTokens):
			return false
		case token == ">":
			return true
		case patternTokens[i] == ">", token != "*" && token != patternTokens[i]:
			return false
		}
	}
	return len(subjectTokens) == len(patternTokens)
}
