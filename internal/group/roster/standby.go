package roster

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

// StandBy records those of the program's subscriptions that the group's active workers do not
// serve. A worker that later takes over with these subscriptions delivers the events that are
// skipped from now on. A standby calls StandBy before it reports ready, and then periodically,
// because the active workers can change.
func (r *Registrar) StandBy(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := timeout.PerWait(ctx, statementTimeout)
	defer cancel()
	q := eventsdb.New(pgsession.OwnerStatements(conn))
	digest, err := q.RosterDigest(ctx, r.Group)
	var wanted []periods.Period
	if err == nil && (r.complete == nil || *r.complete != digest) {
		wanted, err = r.readWantedPeriods(ctx, q)
	}
	if err == nil && len(wanted) == 0 {
		r.complete = &digest
	}
	if err == nil && len(wanted) > 0 {
		wanted, err = r.beginPeriods(ctx, conn, q)
	}
	if err != nil {
		return fmt.Errorf("record the subscriptions of this standby: %w", err)
	}
	for _, period := range wanted {
		r.Log.Info().Str("subscriber", period.Subscriber).Strs("types", period.Awaited).
			Msg("subscriptions_recorded: their events wait until a replica with these subscriptions takes over")
	}
	return nil
}

func (r *Registrar) readWantedPeriods(ctx context.Context, q *eventsdb.Queries) ([]periods.Period, error) {
	s, err := readState(ctx, q, r.Group)
	if err != nil || r.conflict(s) != nil { // A program with a conflict can never take over.
		return nil, err
	}
	next, w, err := r.plan(s)
	if err != nil {
		return nil, err
	}
	r.askAboutGroup(next, w)
	return r.wantedPeriods(s, w), nil
}

// wantedPeriods returns the periods that a standby with the work w needs beyond those in s. A type
// that would move needs none, because the giver handles its events meanwhile. It is pure.
func (p *Program) wantedPeriods(s state, w work) (wanted []periods.Period) {
	for _, sub := range p.Subscribers {
		stored := s.find(sub.Name) // A subscriber keeps its former name until the takeover.
		served := stored.types
		for _, r := range w.renames {
			if r.to != sub.Name {
				continue
			}
			served = periods.Union(served, s.find(r.from).types)
			if stored.status == unregistered {
				stored = s.find(r.from)
			}
		}
		added := w.moves().unmoved(sub.Name, periods.NewSet(sub.Types, served))
		if stored.hasUnknownTypes() || added.Without(stored.waiting).IsEmpty() {
			continue
		}
		waiting := stored.waiting.Union(added)
		wanted = append(wanted, periods.Period{Subscriber: stored.name, Served: periods.Union(stored.types, waiting.Exclude), Awaited: waiting.Include})
	}
	return wanted
}

// beginPeriods writes the wanted periods, and returns them. They begin at the lowest id that can
// still be committed, which is an older one if a publisher's transaction stays open.
func (r *Registrar) beginPeriods(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries) (wanted []periods.Period, err error) {
	if err := schema.CheckRestored(ctx, q); err != nil {
		return nil, err
	}
	horizon := checkpoint.Horizon{Sequence: r.Sequence}
	if _, err := horizon.Await(ctx, q, publishersTimeout); err != nil {
		return nil, err
	}
	err = withRosterLock(ctx, conn, func(tx pgx.Tx, q *eventsdb.Queries) error {
		wanted, err = r.readWantedPeriods(ctx, q)
		if err != nil {
			return err
		}
		return pipelined(ctx, tx, wanted, func(q *eventsdb.Queries, p periods.Period) error {
			return periods.Begin(ctx, q, r.Group, p, horizon.ID(), r.Sequence)
		})
	})
	return wanted, err
}
