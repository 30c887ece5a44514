package handlertx

import (
	"context"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// warnOfWrapper logs once for each subscriber that Subscribe has not recognised a [Shared] handler.
func warnOfWrapper(ctx context.Context) {
	s, ok := ctx.Value(subscribersKey{}).(*Subscribers)
	if !ok {
		return
	}
	_, warned := s.warned.LoadOrStore(subscriberOf(ctx), true)
	if !warned {
		s.Log.Warn().Str("subscriber", subscriberOf(ctx)).Str("reason", "the handler is wrapped in another handler").
			Msg("sharing_off: each event gets its own transaction")
	}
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
