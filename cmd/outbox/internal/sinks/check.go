package sinks

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/sink"
)

// Check connects to all brokers in parallel. It returns an error for each sink, which is nil unless
// the sink would not accept events.
func Check(ctx context.Context, sinks []Named, timeout time.Duration) []error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers := make([]error, len(sinks))
	var group sync.WaitGroup
	for i, s := range sinks {
		if broker, ok := s.Sink.(sink.Checker); ok {
			group.Go(func() { answers[i] = broker.Check(ctx) })
		}
	}
	group.Wait()
	return answers
}

// LogNotReady logs the brokers that are not ready. The worker still starts, and their events wait.
func LogNotReady(ctx context.Context, group string, sinks []Named, log zerolog.Logger) {
	for i, err := range Check(ctx, sinks, 2*time.Second) {
		if err != nil {
			log.Warn().Str("subscriber", groups.Stored(group, sinks[i].Name)).Err(err).Msg("sink_not_ready")
		}
	}
}
