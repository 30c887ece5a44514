package roster

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// StandBy records those of the program's subscriptions that the group's active workers do not
// serve. A worker that later takes over with these subscriptions delivers the events that are
// skipped from now on. A standby calls StandBy before it reports ready, and then periodically,
// because the active workers can change.
func (r *Registrar) StandBy(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := r.recordSubscriptions(ctx, conn); err != nil {
		return fmt.Errorf("record the subscriptions of this standby: %w", err)
	}
	return nil
}

func (r *Registrar) recordSubscriptions(ctx context.Context, conn *pgx.Conn) error {
	q := eventsdb.New(pgsession.OwnerStatements(conn))
	s, err := readSnapshot(ctx, q, r.Group)
	if err != nil {
		return err
	}
	r.rememberEarlierPeriods(s)
	wanted := r.planPeriods(s)
	if len(wanted.extend)+len(wanted.begin) == 0 {
		return nil
	}

	from, err := r.firstOpenID(ctx, q)
	if err != nil {
		return err
	}
	err = withRosterLock(ctx, conn, func(q *eventsdb.Queries) error {
		s, err := readSnapshot(ctx, q, r.Group)
		if err != nil {
			return err
		}
		wanted = r.planPeriods(s)
		return r.writePeriods(ctx, q, wanted, from)
	})
	if err != nil {
		return err
	}

	for _, period := range slices.Concat(wanted.extend, wanted.begin) {
		r.Log.Info().Str("subscriber", period.Subscriber).Strs("types", period.Waiting()).
			Msg("subscriptions_recorded: their events wait until a replica with these subscriptions takes over")
	}
	return nil
}

// periodChanges lists the periods that a standby still has to write. A period is a time during
// which the active workers skip events that the standby subscribes to.
type periodChanges struct {
	extend []periods.Period // existing periods with additional awaited types
	begin  []periods.Period // new periods
}

// planPeriods returns the periods that the program needs beyond those in s. It has no side effects.
func (r *Registrar) planPeriods(s snapshot) periodChanges {
	var wanted periodChanges
	if r.conflict(s) != nil { // This program can never take over.
		return wanted
	}
	// Workers of schema version 10 register nothing, so no subscriber is known to be new.
	if r.Group == "" && len(s.subscribers) == 0 {
		return wanted
	}
	for _, sub := range r.Subscribers {
		last := periods.Period{Subscriber: sub.Name}
		for i, period := range r.periodsOf(s, sub) {
			if len(period.Awaited) > len(s.periods[sub.Name][i].Awaited) {
				wanted.extend = append(wanted.extend, period)
			}
			last = period
		}

		served := []string{}
		registered, found := s.subscriber(sub.Name)
		if found && registered.Types == nil { // Workers of schema version 15 record no types.
			continue
		}
		if found {
			served = registered.Types
		}
		skipped := periods.Uncovered(sub.Types, served)
		if len(periods.Uncovered(skipped, last.Awaited)) == 0 {
			continue
		}
		wanted.begin = append(wanted.begin, periods.Period{
			Subscriber: sub.Name,
			Number:     last.Number + 1,
			Served:     served,
			Awaited:    periods.Union(last.Waiting(), skipped),
		})
	}
	return wanted
}

func (r *Registrar) writePeriods(ctx context.Context, q *eventsdb.Queries, wanted periodChanges, from int64) error {
	for _, period := range wanted.extend {
		if err := period.Save(ctx, q); err != nil {
			return err
		}
	}
	for _, period := range wanted.begin {
		err := q.BeginPeriod(ctx, eventsdb.BeginPeriodParams{
			Subscriber: period.Subscriber,
			Number:     period.Number,
			GroupName:  r.Group,
			Served:     period.Served,
			Awaited:    period.Awaited,
			FromID:     from,
			Sequence:   r.Sequence,
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// periodKey identifies a period. It includes the start time, because numbers are reused after a
// subscriber's periods have been deleted.
type periodKey struct {
	subscriber string
	number     int32
	since      int64 // Unix time in microseconds
}

func keyOf(p periods.Period) periodKey {
	return periodKey{p.Subscriber, p.Number, p.Since.UnixMicro()}
}

// rememberEarlierPeriods records which periods exist when this worker first reads the roster.
func (r *Registrar) rememberEarlierPeriods(s snapshot) {
	if r.earlier != nil {
		return
	}
	r.earlier = make(map[periodKey]bool)
	for _, list := range s.periods {
		for _, period := range list {
			r.earlier[keyOf(period)] = true
		}
	}
}

// periodsOf returns sub's periods, and adds sub's types to the awaited types of each period that
// began after this worker started. While this worker was reconnecting, an old release may have
// taken over and dropped one of those types.
func (r *Registrar) periodsOf(s snapshot, sub Subscriber) []periods.Period {
	list := slices.Clone(s.periods[sub.Name])
	for i, period := range list {
		skipped := periods.Uncovered(sub.Types, period.Served)
		added := periods.Uncovered(skipped, period.Awaited)
		if len(added) > 0 && !r.earlier[keyOf(period)] {
			list[i].Awaited = periods.Union(period.Awaited, added)
		}
	}
	return list
}

// publishersTimeout is how long a worker waits for open publishing transactions to end.
const publishersTimeout = time.Second

// firstOpenID returns an id below which no more events can be committed. It waits briefly for the
// transactions that have allocated ids. If one stays open, the result is an older, lower id.
func (r *Registrar) firstOpenID(ctx context.Context, q *eventsdb.Queries) (int64, error) {
	horizon := checkpoint.Horizon{Sequence: r.Sequence}
	_, err := horizon.Await(ctx, q, publishersTimeout)
	return min(horizon.ID(), math.MaxInt64-1) + 1, err
}
