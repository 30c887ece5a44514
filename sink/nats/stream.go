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
	// defaultStream is the name of the stream that ?create=true creates.
	defaultStream = "OUTBOX"
	// lookupCacheTTL is how long the result of a stream lookup is reused.
	lookupCacheTTL = time.Second
	// precheckDuration is how long the sink checks for a stream before it publishes to a subject,
	// after a message has timed out because no stream captured it. The period must end, because a
	// lookup cannot see a stream in another account.
	precheckDuration = time.Minute
)

// noStream wraps the result of a lookup in which the server listed no stream for the subject.
type noStream struct{ error }

func (e noStream) Unwrap() error { return e.error }

// lookupCache avoids a separate stream lookup for each unacknowledged message. Its maps are keyed
// by the subject without the aggregate id.
type lookupCache struct {
	mu sync.Mutex
	// reasons holds the result of lookUpStream for each subject.
	reasons map[string]error
	// serverErr is a result that applies to all subjects, or nil.
	serverErr error
	// startedAt is when the first result was cached. All results expire together.
	startedAt time.Time

	// precheck maps a subject to the time.Time until which precheckStream applies to it.
	precheck sync.Map
	// precheckUntil is the latest time in precheck, in Unix nanoseconds.
	precheckUntil atomic.Int64
}

// diagnoseTimeout returns the error for a message whose acknowledgement timed out. The stream may
// be missing: the server reports that at once only if the subject has no core NATS subscriber
// either.
func (s *natsSink) diagnoseTimeout(ctx context.Context, m *client.Msg, timeout error) error {
	if err := s.checkReplyPermission(); err != nil {
		return dispatch.Unavailable(fmt.Errorf("%s: %w", s.errPrefix, err))
	}
	missing, ok := errors.AsType[noStream](s.diagnoseNoResponse(ctx, m))
	if !ok {
		return s.classify(m, timeout)
	}
	until := time.Now().Add(precheckDuration)
	s.lookups.precheck.Store(withoutID(m.Subject), until)
	s.lookups.precheckUntil.Store(until.UnixNano())
	return missing.error
}

// precheckStream returns an error if the subject of m recently had no stream, and still has none.
// Publishing m would delay its whole batch until the timeout.
func (s *natsSink) precheckStream(ctx context.Context, m *client.Msg, now time.Time) error {
	if now.UnixNano() >= s.lookups.precheckUntil.Load() {
		return nil
	}
	subject := withoutID(m.Subject)
	if until, ok := s.lookups.precheck.Load(subject); ok && now.Before(until.(time.Time)) {
		if missing, ok := errors.AsType[noStream](s.diagnoseNoResponse(ctx, m)); ok {
			return missing.error
		}
	}
	s.lookups.precheck.Delete(subject)
	return nil
}

// diagnoseNoResponse returns the reason why no stream responded to m. It caches lookUpStream.
func (s *natsSink) diagnoseNoResponse(ctx context.Context, m *client.Msg) error {
	l := &s.lookups
	subject := withoutID(m.Subject)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := cmp.Or(l.serverErr, l.reasons[subject]); err != nil && time.Since(l.startedAt) < lookupCacheTTL {
		return err
	}
	err := s.lookUpStream(ctx, m)
	if time.Since(l.startedAt) >= lookupCacheTTL {
		l.reasons = make(map[string]error)
		l.serverErr = nil
		l.startedAt = time.Now()
	}
	l.reasons[subject] = err
	if dispatch.ScopeOf(err) == dispatch.ScopeReceiver {
		l.serverErr = err
	}
	return err
}

// lookUpStream distinguishes a missing stream from one without a leader. With the option create it
// creates a missing stream. It always returns an error, because m must be published again.
func (s *natsSink) lookUpStream(ctx context.Context, m *client.Msg) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	name, err := s.streamName(ctx, m.Subject)
	missing := errors.Is(err, jetstream.ErrStreamNotFound)
	if missing && s.create {
		name = defaultStream
		err = s.createStream(ctx)
		if err == nil {
			s.renewSession() // resets the cached result of supportsBatches
		}
	} else if errors.Is(err, client.ErrPermissionViolation) {
		err = jetstream.ErrStreamNotFound // the likeliest reason
	}
	if err != nil {
		err = s.classify(m, sink.Broken(err))
	} else {
		err = dispatch.RetryAfter(lookupCacheTTL, dispatch.Blocked(fmt.Errorf("%s: the stream %s has not answered: it is new, or has no leader", s.errPrefix, name)))
	}
	if missing {
		return noStream{err}
	}
	return err
}

// streamName returns the name of a stream that captures subject.
func (s *natsSink) streamName(ctx context.Context, subject string) (name string, err error) {
	err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.NAMES", func(ctx context.Context) (err error) {
		name, err = s.js.StreamNameBySubject(ctx, subject)
		return err
	})
	return name, err
}

// streamNames returns the names of the streams whose subjects overlap one of the filters.
func streamNames(ctx context.Context, js jetstream.JetStream, filters ...string) (names []string, _ error) {
	for _, filter := range filters {
		list := js.StreamNames(ctx, jetstream.WithStreamListSubject(filter))
		for name := range list.Name() {
			names = append(names, name)
		}
		if err := list.Err(); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// streamConfig returns the configuration of a stream.
func (s *natsSink) streamConfig(ctx context.Context, name string) (config jetstream.StreamConfig, err error) {
	err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.INFO."+name, func(ctx context.Context) error {
		stream, err := s.js.Stream(ctx, name)
		if err == nil {
			config = stream.CachedInfo().Config
		}
		return err
	})
	return config, err
}

// createStream creates defaultStream. In a dry run it only checks that the name is free.
func (s *natsSink) createStream(ctx context.Context) (err error) {
	if s.dryRun {
		if _, err := s.streamConfig(ctx, defaultStream); err != nil {
			return nil
		}
		err = jetstream.ErrStreamNameAlreadyInUse
	} else {
		err = s.denials.guard(ctx, jetstream.DefaultAPIPrefix+"STREAM.CREATE."+defaultStream, s.requestStream)
	}
	switch {
	case errors.Is(err, jetstream.ErrStreamNameAlreadyInUse):
		return fmt.Errorf("the stream %s is for other events: add %s to its subjects, or create another stream: %w", defaultStream, s.filter, err)
	case err != nil && !errors.Is(err, client.ErrPermissionViolation):
		return fmt.Errorf("create the stream %s for %s: %w", defaultStream, s.filter, err)
	}
	return err
}

// requestStream sends the request to create defaultStream. If the server rejects an optional
// setting, it retries without that setting.
func (s *natsSink) requestStream(ctx context.Context) error {
	config := jetstream.StreamConfig{
		Name:     defaultStream,
		Subjects: []string{s.filter},
		Storage:  jetstream.FileStorage,
		// The window covers the second retry, which by default comes after six minutes.
		Duplicates:        10 * time.Minute,
		AllowBatchPublish: true,
	}
	for {
		_, err := s.js.CreateStream(ctx, config)
		switch {
		case hasCode(err, invalidJSON) && config.AllowBatchPublish:
			// NATS 2.12 rejects unknown fields.
			config.AllowBatchPublish = false
		case hasCode(err, invalidStreamConfig) && config.Duplicates != 0:
			// The server can limit the duplicate window.
			config.Duplicates = 0
		default:
			return err
		}
	}
}
