package nats

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/sink"
)

const (
	// ownStream is the stream of ?create=true.
	ownStream = "OUTBOX"
	// lookupHolds is how long the reason for a missing answer holds for similar subjects.
	lookupHolds = time.Second
)

// lookups spares the server one question for each message that no stream has answered.
type lookups struct {
	mu      sync.Mutex
	reasons map[string]error // by subject, without the aggregate's id
	at      time.Time        // of the first reason
}

// whyNoStream says why no stream has answered a message.
func (s *Sink) whyNoStream(ctx context.Context, m *client.Msg) error {
	l, subject := &s.lookups, withoutID(m.Subject)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reasons[subject]; err != nil && time.Since(l.at) < lookupHolds {
		return err
	}
	err := s.lookUp(ctx, m)
	if time.Since(l.at) >= lookupHolds {
		l.reasons, l.at = make(map[string]error), time.Now()
	}
	l.reasons[subject] = err
	return err
}

// lookUp tells a missing stream from one without a leader. It creates the stream if the address
// says so.
func (s *Sink) lookUp(ctx context.Context, m *client.Msg) error {
	ctx, cancel := context.WithTimeout(ctx, listWithin)
	defer cancel()
	name, err := s.streamOf(ctx, m.Subject)
	if errors.Is(err, jetstream.ErrStreamNotFound) && s.create {
		if name, err = ownStream, s.createStream(ctx); err == nil {
			s.renew() // the new stream takes batches
		}
	} else if errors.Is(err, client.ErrPermissionViolation) {
		err = jetstream.ErrStreamNotFound // the likeliest reason
	}
	if err != nil {
		return s.explain(m, sink.Broken(err))
	}
	return dispatch.RetryAfter(lookupHolds, dispatch.Blocked(fmt.Errorf("%s: the stream %s has not answered: it is new, or has no leader", s.task, name)))
}

func (s *Sink) streamOf(ctx context.Context, subject string) (name string, err error) {
	err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.NAMES", func(ctx context.Context) (err error) {
		name, err = s.js.StreamNameBySubject(ctx, subject)
		return err
	})
	return name, err
}

// createStream makes the stream of ?create=true. A dry run only checks that the name is free.
func (s *Sink) createStream(ctx context.Context) (err error) {
	if s.dryRun {
		err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.INFO."+ownStream, func(ctx context.Context) error {
			_, err := s.js.Stream(ctx, ownStream)
			return err
		})
		if err != nil {
			return nil
		}
		err = jetstream.ErrStreamNameAlreadyInUse
	} else {
		err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.CREATE."+ownStream, func(ctx context.Context) error {
			_, err := s.js.CreateStream(ctx, jetstream.StreamConfig{
				Name: ownStream, Subjects: []string{s.filter}, Storage: jetstream.FileStorage,
				Duplicates:        10 * time.Minute, // the second retry comes after six
				AllowBatchPublish: true,
			})
			return err
		})
	}
	switch {
	case errors.Is(err, jetstream.ErrStreamNameAlreadyInUse):
		return fmt.Errorf("the stream %s is for other events: add %s to its subjects, or create another stream: %w", ownStream, s.filter, err)
	case err != nil && !errors.Is(err, client.ErrPermissionViolation):
		return fmt.Errorf("create the stream %s for %s: %w", ownStream, s.filter, err)
	}
	return err
}
