package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// keepingSource is a source that can hand over messages that are no events, as those of all
// brokers do.
type keepingSource interface {
	RunKeeping(ctx context.Context, store func(context.Context, []*cloudevent.Event) error) error
}

// Consume stores the messages of a broker until ctx ends, and then returns nil. A message that is
// no CloudEvent is kept in the same way as an event that [Inbox.Store] refuses.
func (i *Inbox) Consume(ctx context.Context, source sink.Source) error {
	if s, ok := source.(keepingSource); ok {
		return s.RunKeeping(ctx, i.Store)
	}
	return source.Run(ctx, i.Store)
}

// Store stores events from a broker, and returns nil once they are committed. After an error, give
// it the same events again.
//
// If an event can never be stored, Store keeps its whole message in an event of the type
// "outbox.refused", and logs event_refused. The worker makes a dead letter of that event.
func (i *Inbox) Store(ctx context.Context, events []*cloudevent.Event) error {
	refused, err := i.store(ctx, events)
	if err != nil {
		return err
	}
	var kept []*cloudevent.Event
	for n, reason := range refused {
		if reason != nil {
			kept = append(kept, events[n].Refused(reason))
		}
	}
	unkept, err := i.store(ctx, kept)
	if err = errors.Join(append(unkept, err)...); err != nil {
		return fmt.Errorf("keep a refused message: %w", err)
	}
	for n, reason := range refused {
		if reason != nil {
			i.log.Error().Err(reason).Str("source", events[n].Source).Str("id", events[n].ID).Str("event_type", events[n].Type).Msg("event_refused")
		}
	}
	return nil
}
