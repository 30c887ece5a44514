package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Check reports whether the server answers, takes the credentials, and has a stream that takes
// events of the subject. It creates the stream if the address says so.
func (s *Sink) Check(ctx context.Context) error {
	s.unchecked.Set(nil)
	if slices.Contains(strings.Split(s.filter, "."), "") {
		return fmt.Errorf("%s: the subject has an empty part: remove a dot from the path", s)
	}
	name, err := s.findStream(ctx)
	if err != nil {
		return err
	}
	unchecked, err := s.checkStream(ctx, name)
	if err != nil {
		return fmt.Errorf("%s: %w", s.task, err)
	}
	s.unchecked.Set(append(unchecked, "whether the user may publish to "+s.filter))
	return nil
}

// Unchecked lists the conditions that the latest [Sink.Check] did not verify. The server reveals
// permissions only to a client that tries.
func (s *Sink) Unchecked() []string { return s.unchecked.List() }

// findStream returns a stream with some of the subjects, and creates one if the address says so.
// The name is empty if the user may not list streams.
func (s *Sink) findStream(ctx context.Context) (name string, _ error) {
	if err := s.awaitConnection(ctx); err != nil {
		return "", fmt.Errorf("connect to %s: %w", s.name, err)
	}
	name, err := s.streamOf(ctx, s.filter)
	if err := s.whyDeaf(); err != nil {
		return "", fmt.Errorf("connect to %s: %w", s.name, err)
	}
	switch {
	case errors.Is(err, client.ErrPermissionViolation): // a user who may only publish
		return "", nil
	case errors.Is(err, jetstream.ErrStreamNotFound) && s.create:
		name = ownStream
		err = s.createStream(ctx)
	}
	if errors.Is(err, jetstream.ErrJetStreamNotEnabled) {
		return "", fmt.Errorf("connect to %s: the server keeps no streams: start it with JetStream (nats-server -js)", s.name)
	}
	return name, s.explain(client.NewMsg(s.filter), err)
}

// awaitConnection waits until the client is connected, or each server has refused it once.
func (s *Sink) awaitConnection(ctx context.Context) error {
	before := s.refused.Load() // the server can be back since
	for !s.conn.IsConnected() {
		select {
		case <-ctx.Done():
			return s.away()
		case <-time.After(20 * time.Millisecond):
			if s.refused.Load() >= before+int64(s.servers) {
				return s.away()
			}
		}
	}
	return nil
}

// checkStream returns an error for a stream that confirms no event, or else the conditions that it
// cannot check.
func (s *Sink) checkStream(ctx context.Context, name string) (unchecked []string, _ error) {
	if name == "" {
		return []string{"whether a stream takes the subject " + s.filter}, nil
	}
	config, err := s.configOf(ctx, name)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound) && s.dryRun:
		return []string{"whether the server lets the user create the stream " + name}, nil
	case err != nil:
		return []string{"whether the settings of the stream " + name + " let it take all events"}, nil
	case config.Sealed:
		return nil, fmt.Errorf("the stream %s is sealed, and takes no messages", name)
	case config.NoAck:
		return nil, fmt.Errorf("the stream %s confirms no messages: switch off its no_ack", name)
	case !takesAll(config, s.filter):
		return []string{"whether streams take all subjects " + s.filter + ", since " + name + " takes only some"}, nil
	}
	return nil, nil
}
