package roster

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/schema"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// StandBy records those of the program's subscriptions that the group's active workers do not
// serve. A worker that later takes over with these subscriptions delivers the events that are
// skipped from now on. A standby calls StandBy before it reports ready, and then periodically,
// because the active workers can change.
func (r *Registrar) StandBy(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := timeout.PerWait(ctx, stepTimeout)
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
	r.asked.Do(func() { r.askAboutRenames(s) })
	wanted := r.planPeriods(s)
	if len(wanted) == 0 {
		return nil
	}

	if err := schema.CheckRestored(ctx, q); err != nil {
		return err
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

	for _, period := range wanted {
		r.Log.Info().Str("subscriber", period.Subscriber).Strs("types", period.Awaited).
			Msg("subscriptions_recorded: their events wait until a replica with these subscriptions takes over")
	}
	return nil
}

// planPeriods returns the periods that the program needs beyond those in s. A type that would move
// needs none, because the giver handles its events meanwhile. planPeriods has no side effects.
func (p *Program) planPeriods(s snapshot) (wanted []periods.Period) {
	if p.conflict(s) != nil { // This program can never take over.
		return nil
	}
	// Workers of schema version 10 register nothing, so no subscriber is known to be new.
	if p.Group == "" && len(s.subscribers) == 0 {
		return nil
	}
	rel := p.plan(s)
	for _, sub := range p.Subscribers {
		name, served, known := p.storedAs(s, sub)
		added := rel.unmoved(sub.Name, periods.NewSet(sub.Types, served))
		last := s.lastPeriod(name)
		if !known || added.Without(last.Waiting()).IsEmpty() {
			continue
		}
		row, _ := s.subscriber(name)
		waiting := last.Waiting().Union(added)
		wanted = append(wanted, periods.Period{
			Subscriber: name,
			Number:     last.Number + 1,
			Served:     periods.Union(row.Types, waiting.Exclude),
			Awaited:    waiting.Include,
		})
	}
	return wanted
}

// storedAs returns the name that sub has until the program takes over, and the types that are
// registered under any of its names. known is false if a worker of schema version 15, which records
// no types, has registered it.
func (p *Program) storedAs(s snapshot, sub Subscriber) (name string, types []string, known bool) {
	name = sub.Name
	for _, row := range s.ofGroup(p.Group) {
		if p.successor(s, row) != sub.Name {
			continue
		}
		if row.Types == nil {
			return name, nil, false
		}
		if !s.has(name) {
			name = row.Name
		}
		types = append(types, row.Types...)
	}
	return name, types, true
}

func (r *Registrar) writePeriods(ctx context.Context, q *eventsdb.Queries, wanted []periods.Period, from int64) error {
	for _, period := range wanted {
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

// publishersTimeout is how long a worker waits for open publishing transactions to end.
const publishersTimeout = time.Second

// firstOpenID returns an id below which no more events can be committed. It waits briefly for the
// transactions that have allocated ids. If one stays open, the result is an older, lower id.
func (r *Registrar) firstOpenID(ctx context.Context, q *eventsdb.Queries) (int64, error) {
	horizon := checkpoint.Horizon{Sequence: r.Sequence}
	_, err := horizon.Await(ctx, q, publishersTimeout)
	return min(horizon.ID(), math.MaxInt64-1) + 1, err
}
