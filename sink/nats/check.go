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

	"github.com/outbox/outbox/internal/lib/pause"
)

// Check verifies that the server responds, accepts the credentials, and has a stream for the
// subject. With the option create it creates a missing stream, except in a dry run. NATS offers no
// way to test the permission to publish without publishing.
func (s *natsSink) Check(ctx context.Context) error {
	s.SetUnchecked(nil)
	if slices.Contains(strings.Split(s.filter, "."), "") {
		return fmt.Errorf("%s: the subject has an empty part: remove a dot from the path", s)
	}
	name, err := s.findStream(ctx)
	if err != nil {
		return err
	}
	unchecked, err := s.checkStream(ctx, name)
	if err != nil {
		return fmt.Errorf("%s: %w", s.errPrefix, err)
	}
	s.SetUnchecked(append(unchecked, "whether the user may publish to "+s.filter))
	return nil
}

// findStream returns the name of a stream that captures some of the sink's subjects. With the
// option create it creates a missing stream. The name is empty if the user may not list streams.
func (s *natsSink) findStream(ctx context.Context) (name string, _ error) {
	if err := s.awaitConnection(ctx); err != nil {
		return "", fmt.Errorf("connect to %s: %w", s.name, err)
	}
	name, err := s.streamName(ctx, s.filter)
	if err := s.checkReplyPermission(); err != nil {
		return "", fmt.Errorf("connect to %s: %w", s.name, err)
	}
	switch {
	case errors.Is(err, client.ErrPermissionViolation): // a user who may only publish
		return "", nil
	case errors.Is(err, jetstream.ErrStreamNotFound) && s.create:
		name = defaultStream
		err = s.createStream(ctx)
	}
	if errors.Is(err, jetstream.ErrJetStreamNotEnabled) {
		return "", fmt.Errorf("connect to %s: the server does not support streams: start it with JetStream (nats-server -js)", s.name)
	}
	return name, s.classify(client.NewMsg(s.filter), err)
}

// awaitConnection waits until the client is connected, or until one attempt for each server has
// failed. The first failure does not count, because that attempt may have begun earlier.
func (s *natsSink) awaitConnection(ctx context.Context) error {
	before := s.connectFailures.Load() // ignore earlier failures: the server may have recovered
	for !s.conn.IsConnected() {
		err := pause.For(ctx, 20*time.Millisecond)
		if err != nil || s.connectFailures.Load() > before+int64(s.serverCount) {
			return s.connectionError()
		}
	}
	return nil
}

// checkStream returns an error if the stream can never acknowledge an event. Otherwise it returns
// the conditions that it could not verify.
func (s *natsSink) checkStream(ctx context.Context, name string) (unchecked []string, _ error) {
	if name == "" {
		return []string{"whether a stream takes the subject " + s.filter}, nil
	}
	config, err := s.streamConfig(ctx, name)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound) && s.dryRun:
		return []string{"whether the server lets the user create the stream " + name}, nil
	case err != nil:
		return []string{"whether the settings of the stream " + name + " let it take all events"}, nil
	case config.Sealed:
		return nil, fmt.Errorf("the stream %s is sealed, and accepts no messages", name)
	case config.NoAck:
		return nil, fmt.Errorf("the stream %s confirms no messages: switch off its no_ack", name)
	case !streamCovers(config, s.filter):
		return []string{"whether streams take all subjects " + s.filter + ", since " + name + " takes only some"}, nil
	}
	return nil, nil
}
