package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// probeInterval is the time between two probes of a database that does not accept events.
const probeInterval = time.Second

// Consume stores the messages of a broker until ctx is canceled, and then returns nil. A message
// that is not a valid CloudEvent is kept as a dead letter, as described at [Inbox.Store].
//
// Consume first waits until the database accepts events. A broker can count each start of a
// consumer as a delivery, and drop a message after too many deliveries.
func (i *Inbox) Consume(ctx context.Context, source sink.Source) error {
	i.awaitDatabase(ctx) // if ctx has ended, the source only closes its connections
	return source.Run(ctx, i.Store)
}

// awaitDatabase blocks until the database accepts events or ctx is canceled.
func (i *Inbox) awaitDatabase(ctx context.Context) {
	err := i.probe(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}

	i.log.Warn().Err(err).Msg("inbox_failing: nothing is read from the broker until the database accepts events")
	for err != nil {
		if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
			i.resetPool()
		}
		if err := pause.For(ctx, probeInterval); err != nil {
			return
		}
		err = i.probe(ctx)
	}
	i.log.Info().Msg("inbox_recovered")
}

// probe runs the INSERT with empty arrays. It writes nothing, but fails if the database is
// read-only, or if a table or a privilege is missing.
func (i *Inbox) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	const none = "{}"
	if err := i.fallbackDB(ctx, receiveSQL, none, none, none, none, none, none, none, none, none).Scan(new(int)); err != nil {
		return publish.Explain("receive", receiverPrivileges, err)
	}
	return nil
}

// Store stores events from a broker, and returns nil once they are committed. After an error, call
// it again with the same events; those that were already stored are skipped.
//
// An event that can never be stored does not cause an error. Store wraps its whole message in an
// event of the type "outbox.refused", and logs event_refused. The worker turns that event into a
// dead letter.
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
	keepErrs, err := i.store(ctx, kept)
	err = errors.Join(append(keepErrs, err)...)
	if err != nil {
		return fmt.Errorf("keep a refused message: %w", err)
	}
	for n, reason := range refused {
		if reason != nil {
			i.log.Error().Err(reason).
				Str("source", events[n].Source).
				Str("id", events[n].ID).
				Str("event_type", events[n].Type).
				Msg("event_refused")
		}
	}
	return nil
}
