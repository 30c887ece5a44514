package sinks

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/sink"
)

// Check connects to all brokers in parallel. It returns the errors of those that would not accept
// events, by sink name.
func Check(ctx context.Context, sinks []Named, timeout time.Duration) map[string]error {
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
	failed := make(map[string]error)
	for i, err := range answers {
		if err != nil {
			failed[sinks[i].Name] = err
		}
	}
	return failed
}

// LogNotReady logs the brokers that are not ready. The worker still starts, and their events wait.
func LogNotReady(ctx context.Context, group string, sinks []Named, log zerolog.Logger) {
	for name, err := range Check(ctx, sinks, 2*time.Second) {
		log.Warn().Str("subscriber", groups.Stored(group, name)).Err(err).Msg("sink_not_ready")
	}
}
