package handlertx

import (
	"context"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// warnOfIsolation logs once for each subscriber that its transactions are weaker than the default
// of their connection.
func warnOfIsolation(ctx context.Context, level string) {
	if level != "repeatable read" && level != "serializable" {
		return
	}
	log := logOnce(ctx, "isolation")
	log.Warn().Str("subscriber", subscriberOf(ctx)).Str("default_isolation", level).
		Msg("isolation_lowered: the handler's transactions are READ COMMITTED, unlike its connection's default; lock the rows that it relies on")
}

// warnOfWrapper logs once for each subscriber that Subscribe has not recognised a [Shared] handler.
func warnOfWrapper(ctx context.Context) {
	log := logOnce(ctx, "wrapper")
	log.Warn().Str("subscriber", subscriberOf(ctx)).Str("reason", "the handler is wrapped in another handler").
		Msg("sharing_off: each event gets its own transaction")
}

// logRepeats logs one line for a call that has taken several tries, whatever its result.
func logRepeats(ctx context.Context, tries int, aborted error) {
	if tries == 1 {
		return
	}
	s, ok := ctx.Value(subscribersKey{}).(*Subscribers)
	if !ok {
		return
	}
	e, _ := event.FromContext(ctx)
	s.Log.Warn().Int64("event_id", e.ID).Stringer("public_id", e.PublicID).Str("event_type", e.Type).
		Str("aggregate", e.AggregateType+"/"+e.AggregateID.String()).Int("attempt", e.Attempt).
		Str("subscriber", subscriberOf(ctx)).Int("tries", tries).Str("error", sanitise.Error(aborted.Error())).
		Msg("transaction_repeated")
}

type warning struct{ subscriber, topic string }

// logOnce returns the worker's logger for a subscriber's first warning about a topic, and a
// disabled one afterwards.
func logOnce(ctx context.Context, topic string) zerolog.Logger {
	s, ok := ctx.Value(subscribersKey{}).(*Subscribers)
	if !ok {
		return zerolog.Nop()
	}
	_, warned := s.warned.LoadOrStore(warning{subscriberOf(ctx), topic}, true)
	if warned {
		return zerolog.Nop()
	}
	return s.Log
}
