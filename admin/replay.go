package admin

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// verbReplay is the action by which workers know a replay from a repeat after a crash.
const verbReplay Verb = "replay"

// ReplayOptions say what [Replay] sends again.
type ReplayOptions struct {
	// Since is the time from which on events are sent again, by their occurred_at.
	Since time.Time
	// DryRun only counts the events.
	DryRun bool
}

// Replayed is what [Replay] did.
type Replayed struct {
	Events     int64 // of the types that the subscriber wants
	Aggregates int
}

// Replay sends past events to a subscriber once more, in order per aggregate. A new subscriber
// gets the past in this way. Its dead letters stay dead letters. Events that are published
// meanwhile can come before the others, and then come again.
//
// Replay works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Replay(ctx context.Context, db DB, subscriber string, o ReplayOptions) (done Replayed, err error) {
	return ReplayWithProgress(ctx, db, subscriber, o, nil)
}

// ReplayWithProgress is like [Replay]. After each batch it calls progress, unless that is nil.
func ReplayWithProgress(ctx context.Context, db DB, subscriber string, o ReplayOptions, progress func(done, all Replayed)) (done Replayed, err error) {
	defer wrap(&err, "replay")
	q := queries(db)
	if err := knownSubscriber(ctx, q, subscriber); err != nil {
		return done, err
	}
	var first []eventsdb.FirstSinceRow
	err = withSnapshot(ctx, db, func(q *eventsdb.Queries) error {
		err := q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		first, err = q.FirstSince(ctx, eventsdb.FirstSinceParams{Since: pgtype.Timestamptz{Time: o.Since, Valid: true}, Subscriber: subscriber})
		return err
	})
	if err != nil {
		return done, err
	}
	all := Replayed{Aggregates: len(first)}
	for _, f := range first {
		all.Events += f.Events
	}
	if o.DryRun {
		return all, nil
	}
	action := uuid.New()
	for batch := range slices.Chunk(first, batchSize) {
		p := eventsdb.ReplayFromParams{Subscriber: subscriber}
		var events int64
		for _, f := range batch {
			p.AggregateTypes, p.AggregateIds, p.FromIds = append(p.AggregateTypes, f.AggregateType), append(p.AggregateIds, f.AggregateID), append(p.FromIds, f.ID)
			events += f.Events
		}
		err := changeOwed(ctx, db, func(q *eventsdb.Queries) error {
			if err := q.ReplayFrom(ctx, p); err != nil {
				return err
			}
			return Order{About: subscriber}.record(ctx, q, action, verbReplay, nil)
		})
		if err != nil {
			return done, err
		}
		done.Events += events
		done.Aggregates += len(batch)
		if progress != nil {
			progress(done, all)
		}
	}
	return done, nil
}
