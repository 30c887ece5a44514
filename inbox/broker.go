package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// probePause is the time between two looks at a database that takes no events.
const probePause = time.Second

// keepingSource is a source that can hand over messages that are no events, as those of all
// brokers do.
type keepingSource interface {
	RunKeeping(ctx context.Context, store func(context.Context, []*cloudevent.Event) error) error
}

// Consume stores the messages of a broker until ctx ends, and then returns nil. A message that is
// no CloudEvent is kept in the same way as an event that [Inbox.Store] refuses.
//
// Consume first waits until the database takes events. A broker can count each start of a receiver
// as a delivery, and drop a message after too many.
func (i *Inbox) Consume(ctx context.Context, source sink.Source) error {
	i.awaitDatabase(ctx) // if ctx has ended, the source only closes its connections
	if s, ok := source.(keepingSource); ok {
		return s.RunKeeping(ctx, i.Store)
	}
	return source.Run(ctx, i.Store)
}

// awaitDatabase returns when the database takes events, or ctx ends.
func (i *Inbox) awaitDatabase(ctx context.Context) {
	err := i.probe(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	i.log.Warn().Err(err).Msg("inbox_failing: nothing is read from the broker until the database takes events")
	for ; err != nil; err = i.probe(ctx) {
		if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
			i.reset()
		}
		if pause.For(ctx, probePause) != nil {
			return
		}
	}
	i.log.Info().Msg("inbox_recovered")
}

// probe stores no events. That fails on a read-only database, and without a table or a privilege.
func (i *Inbox) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	const none = "{}"
	if err := i.again(ctx, receiveSQL, none, none, none, none, none, none, none, none, none).Scan(new(int)); err != nil {
		return insert.Explain("receive", receiverNeeds, err)
	}
	return nil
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
	err = errors.Join(append(unkept, err)...)
	if err != nil {
		return fmt.Errorf("keep a refused message: %w", err)
	}
	for n, reason := range refused {
		if reason != nil {
			i.log.Error().Err(reason).Str("source", events[n].Source).Str("id", events[n].ID).Str("event_type", events[n].Type).Msg("event_refused")
		}
	}
	return nil
}
