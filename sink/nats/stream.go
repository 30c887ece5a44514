package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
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
	// askFirstFor is how long the sink looks for a stream before it sends, after a message without a
	// stream got no answer. It has an end, since the server does not list another account's streams.
	askFirstFor = time.Minute
)

// noStream marks the reason of a lookup in which the server has listed no stream.
type noStream struct{ error }

func (e noStream) Unwrap() error { return e.error }

// lookups spares the server one question for each message that no stream has answered.
type lookups struct {
	mu      sync.Mutex
	reasons map[string]error // by subject, without the aggregate's id
	away    error            // a reason that holds for all subjects
	at      time.Time        // of the first reason

	askFirst      sync.Map     // until when, by subject without the aggregate's id
	askFirstUntil atomic.Int64 // the latest of those times, in Unix nanoseconds
}

// whySilent says why a message has had no answer. The server reports a missing stream only if the
// subject has no plain subscriber either.
func (s *Sink) whySilent(ctx context.Context, m *client.Msg, timeout error) error {
	if err := s.whyDeaf(); err != nil {
		return dispatch.Unavailable(fmt.Errorf("%s: %w", s.task, err))
	}
	missing, ok := errors.AsType[noStream](s.whyNoStream(ctx, m))
	if !ok {
		return s.explain(m, timeout)
	}
	until := time.Now().Add(askFirstFor)
	s.lookups.askFirst.Store(withoutID(m.Subject), until)
	s.lookups.askFirstUntil.Store(until.UnixNano())
	return missing.error
}

// stillNoStream returns an error for a message that would hold up its batch by waiting in vain.
func (s *Sink) stillNoStream(ctx context.Context, m *client.Msg, now time.Time) error {
	if now.UnixNano() >= s.lookups.askFirstUntil.Load() {
		return nil
	}
	subject := withoutID(m.Subject)
	if until, ok := s.lookups.askFirst.Load(subject); ok && now.Before(until.(time.Time)) {
		if missing, ok := errors.AsType[noStream](s.whyNoStream(ctx, m)); ok {
			return missing.error
		}
	}
	s.lookups.askFirst.Delete(subject)
	return nil
}

// whyNoStream says why no stream has answered a message.
func (s *Sink) whyNoStream(ctx context.Context, m *client.Msg) error {
	l := &s.lookups
	subject := withoutID(m.Subject)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := cmp.Or(l.away, l.reasons[subject]); err != nil && time.Since(l.at) < lookupHolds {
		return err
	}
	err := s.lookUp(ctx, m)
	if time.Since(l.at) >= lookupHolds {
		l.reasons = make(map[string]error)
		l.away = nil
		l.at = time.Now()
	}
	l.reasons[subject] = err
	if dispatch.ScopeOf(err) == dispatch.ScopeReceiver {
		l.away = err
	}
	return err
}

// lookUp tells a missing stream from one without a leader. It creates the stream if the address
// says so.
func (s *Sink) lookUp(ctx context.Context, m *client.Msg) error {
	ctx, cancel := context.WithTimeout(ctx, listWithin)
	defer cancel()
	name, err := s.streamOf(ctx, m.Subject)
	missing := errors.Is(err, jetstream.ErrStreamNotFound)
	if missing && s.create {
		name = ownStream
		err = s.createStream(ctx)
		if err == nil {
			s.renew() // the new stream takes batches
		}
	} else if errors.Is(err, client.ErrPermissionViolation) {
		err = jetstream.ErrStreamNotFound // the likeliest reason
	}
	if err != nil {
		err = s.explain(m, sink.Broken(err))
	} else {
		err = dispatch.RetryAfter(lookupHolds, dispatch.Blocked(fmt.Errorf("%s: the stream %s has not answered: it is new, or has no leader", s.task, name)))
	}
	if missing {
		return noStream{err}
	}
	return err
}

func (s *Sink) streamOf(ctx context.Context, subject string) (name string, err error) {
	err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.NAMES", func(ctx context.Context) (err error) {
		name, err = s.js.StreamNameBySubject(ctx, subject)
		return err
	})
	return name, err
}

// configOf returns the configuration of a stream.
func (s *Sink) configOf(ctx context.Context, name string) (config jetstream.StreamConfig, err error) {
	err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.INFO."+name, func(ctx context.Context) error {
		stream, err := s.js.Stream(ctx, name)
		if err == nil {
			config = stream.CachedInfo().Config
		}
		return err
	})
	return config, err
}

// createStream makes the stream of ?create=true. A dry run only checks that the name is free.
func (s *Sink) createStream(ctx context.Context) (err error) {
	if s.dryRun {
		if _, err := s.configOf(ctx, ownStream); err != nil {
			return nil
		}
		err = jetstream.ErrStreamNameAlreadyInUse
	} else {
		err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.CREATE."+ownStream, s.requestStream)
	}
	switch {
	case errors.Is(err, jetstream.ErrStreamNameAlreadyInUse):
		return fmt.Errorf("the stream %s is for other events: add %s to its subjects, or create another stream: %w", ownStream, s.filter, err)
	case err != nil && !errors.Is(err, client.ErrPermissionViolation):
		return fmt.Errorf("create the stream %s for %s: %w", ownStream, s.filter, err)
	}
	return err
}

// requestStream asks for the stream of ?create=true. It drops the optional settings that the server
// refuses.
func (s *Sink) requestStream(ctx context.Context) error {
	config := jetstream.StreamConfig{
		Name: ownStream, Subjects: []string{s.filter}, Storage: jetstream.FileStorage,
		Duplicates:        10 * time.Minute, // the second retry comes after six
		AllowBatchPublish: true,
	}
	for {
		_, err := s.js.CreateStream(ctx, config)
		switch {
		case hasCode(err, invalidJSON) && config.AllowBatchPublish: // NATS 2.12 refuses unknown fields
			config.AllowBatchPublish = false
		case hasCode(err, invalidStreamConfig) && config.Duplicates != 0: // a server can limit it
			config.Duplicates = 0
		default:
			return err
		}
	}
}
