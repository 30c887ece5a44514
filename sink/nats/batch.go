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
	// longRun is how many events of one aggregate are worth a batch of the stream's.
	longRun = 5
	// firstCare is how long a worker can repeat the events of one that was killed, and laterCare
	// how long those of a batch without an answer can come again. The stream drops a repeat only if
	// it comes by itself.
	firstCare = time.Second
	laterCare = 30 * time.Second
)

// publishTogether publishes messages as a batch of the stream's, if that is possible now. It
// returns how many are there for sure. The server stops at the first that it does not take.
func (s *Sink) publishTogether(messages []*client.Msg) (n int) {
	s.careful.CompareAndSwap(0, time.Now().Add(firstCare).UnixNano())
	if time.Now().UnixNano() < s.careful.Load() || !s.batches() || slices.ContainsFunc(messages, s.tooLarge) {
		return 0
	}
	n, err := s.publishBatch(messages)
	if err != nil || n < len(messages) { // that of only a part is no error for the client
		s.careful.Store(time.Now().Add(laterCare).UnixNano())
	}
	return n
}

func (s *Sink) publishBatch(messages []*client.Msg) (n int, err error) {
	batch, err := jetstreamext.NewFastPublisher(s.js, jetstreamext.FastPublishFlowControl{Flow: 100, MaxOutstandingAcks: 3, AckTimeout: answerWithin / 2})
	if err != nil {
		return 0, err
	}
	last := len(messages) - 1
	for _, m := range messages[:last] {
		ack, err := batch.AddMsg(m)
		if err != nil {
			return n, err
		}
		s.watch.Confirmed()
		n = int(ack.AckSequence) // all up to there are stored
	}
	ctx, cancel := context.WithTimeout(s.session.Load().ctx, answerWithin)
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

// batches reports whether one stream takes all events, and takes them in batches.
func (s *Sink) batches() bool {
	session := s.session.Load()
	session.once.Do(func() {
		ctx, cancel := context.WithTimeout(session.ctx, listWithin)
		defer cancel()
		name, err := s.streamOf(ctx, s.filter)
		if err != nil {
			return
		}
		config, err := s.configOf(ctx, name)
		session.batches = err == nil && config.AllowBatchPublish && takesAll(config, s.filter)
	})
	return session.batches
}

// takesAll reports whether a stream takes all subjects of a pattern.
func takesAll(stream jetstream.StreamConfig, pattern string) bool {
	return slices.ContainsFunc(stream.Subjects, func(subject string) bool { return covers(subject, pattern) })
}

// covers reports whether a subject of a stream includes all that a pattern does.
func covers(subject, pattern string) bool {
	of := strings.Split(subject, ".")
	want := strings.Split(pattern, ".")
	for i, token := range of {
		switch {
		case i == len(want):
			return false
		case token == ">":
			return true
		case token != "*" && token != want[i]:
			return false
		}
	}
	return len(of) == len(want)
}
