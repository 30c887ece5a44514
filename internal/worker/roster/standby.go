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

// StandBy records the subscriptions that the workers of the group do not serve. Whoever takes over
// with those subscriptions delivers the events that were skipped from now on. A standby calls
// StandBy before it reports ready, and again from time to time, because the workers can change.
func (r *Registrar) StandBy(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := r.recordSubscriptions(ctx, conn)
	if err != nil {
		return fmt.Errorf("record the subscriptions of this standby: %w", err)
	}
	return nil
}

func (r *Registrar) recordSubscriptions(ctx context.Context, conn *pgx.Conn) error {
	q := eventsdb.New(pgsession.OfOwner(conn))
	s, err := read(ctx, q, r.Group)
	if err != nil {
		return err
	}
	r.noteEarlierPeriods(s)
	wanted := r.requests(s)
	if len(wanted.extend)+len(wanted.begin) == 0 {
		return nil
	}
	from, err := r.firstOpenID(ctx, q)
	if err != nil {
		return err
	}
	err = underLock(ctx, conn, func(q *eventsdb.Queries) error {
		s, err := read(ctx, q, r.Group)
		if err != nil {
			return err
		}
		wanted = r.requests(s)
		return r.writeRequests(ctx, q, wanted, from)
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

// requests is what a standby has yet to record.
type requests struct {
	extend []periods.Period // stored periods, with more awaited types
	begin  []periods.Period
}

// requests compares the program with the stored roster. It has no effects.
func (r *Registrar) requests(s stored) requests {
	var wanted requests
	if r.conflict(s) != nil { // this program cannot take over
		return wanted
	}
	if r.Group == "" && len(s.subscribers) == 0 { // a worker of schema 10 registers nothing, so no subscriber is known to be new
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
		if found && registered.Types == nil { // a worker of schema 15 does not register its types
			continue
		}
		if found {
			served = registered.Types
		}
		skipped := periods.Uncovered(sub.Types, served)
		if len(periods.Uncovered(skipped, last.Awaited)) == 0 {
			continue
		}
		next := periods.Period{Subscriber: sub.Name, Number: last.Number + 1, Served: served, Awaited: periods.Union(last.Waiting(), skipped)}
		wanted.begin = append(wanted.begin, next)
	}
	return wanted
}

func (r *Registrar) writeRequests(ctx context.Context, q *eventsdb.Queries, wanted requests, from int64) error {
	for _, period := range wanted.extend {
		err := period.Save(ctx, q)
		if err != nil {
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

// periodKey identifies a period. Numbers are given again after a subscriber's periods have ended.
type periodKey struct {
	subscriber string
	number     int32
	since      int64 // in microseconds
}

func keyOf(p periods.Period) periodKey {
	return periodKey{p.Subscriber, p.Number, p.Since.UnixMicro()}
}

// noteEarlierPeriods remembers the periods that exist at this worker's first look at the roster.
func (r *Registrar) noteEarlierPeriods(s stored) {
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

// periodsOf returns a subscriber's periods. Those that began while this worker ran also await its
// types: an old release may have taken over, and dropped a type, while this worker reconnected.
func (r *Registrar) periodsOf(s stored, sub Subscriber) []periods.Period {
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

// publishersTimeout is how long a worker waits for the transactions that are publishing.
const publishersTimeout = time.Second

// firstOpenID returns an id below which no event can be committed any more. It waits briefly for
// the transactions that have drawn ids. If one of them stays open, that id is from an earlier time.
func (r *Registrar) firstOpenID(ctx context.Context, q *eventsdb.Queries) (int64, error) {
	horizon := checkpoint.Horizon{Sequence: r.Sequence}
	_, err := horizon.Await(ctx, q, publishersTimeout)
	return min(horizon.ID(), math.MaxInt64-1) + 1, err
}
