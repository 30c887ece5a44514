package roster

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// keepWithdrawn stops the withdrawn events that the subscribers would get because they have gained
// a type. Those are still unread, have waited for a standby, or have just been claimed.
func (r *Registrar) keepWithdrawn(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries) error {
	var types []string
	for _, s := range r.Subscribers {
		types = append(types, s.Types...)
	}
	visit := func(ctx context.Context, _ *eventsdb.Queries, ids []int64) error {
		return withRosterLock(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) error { return r.stopWithdrawn(ctx, q, ids) })
	}
	scan := scans.Stopped(append(r.Names(), stops.Whole), types, visit)
	for {
		timeout.Progress(ctx)
		if more, err := scan(ctx, q, pageRows); !more || err != nil {
			return err
		}
	}
}

// stopWithdrawn gives the subscribers a dead letter for each of the events that is withdrawn from
// them, or only sets their bit if the event has no dead letters.
func (r *Registrar) stopWithdrawn(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
	if err := q.TuneLookups(ctx); err != nil {
		return err
	}
	coming, err := q.StoppedToCome(ctx, eventsdb.StoppedToComeParams{Subscribers: r.Names(), Ids: ids})
	if err != nil || len(coming) == 0 {
		return err
	}
	if err := q.LockEvents(ctx, ids); err != nil {
		return err
	}
	stopped, err := stops.Read(ctx, q, ids)
	if err != nil {
		return err
	}

	dead := eventsdb.MakeDeadParams{Unwanted: Unwanted}
	discarded := make(map[string][]int64)
	for _, d := range coming {
		switch stop := stopped.Events[d.ID].Of(d.Name); {
		case stop.State == stops.Dead:
			dead.Ids = append(dead.Ids, d.ID)
			dead.Subscribers = append(dead.Subscribers, d.Name)
			dead.Requests = append(dead.Requests, uuid.Nil)
			stopped.Put(d.ID, d.Name, stop)
		case stop.Applies():
			discarded[d.Name] = append(discarded[d.Name], d.ID)
			if stopped.Events[d.ID][d.Name].State != stops.Barred {
				stopped.Put(d.ID, d.Name, stop.As(stops.Discarded))
			}
		}
	}
	for name, ids := range discarded {
		if err := q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: ids, Finished: ids}); err != nil {
			return err
		}
	}
	if err := q.MakeDead(ctx, dead); err != nil {
		return err
	}
	return stopped.Store(ctx, q)
}

// Receivers returns the subscribers that have received each of the given events, as far as that is
// known. stopped has the stops of those events.
func Receivers(ctx context.Context, q *eventsdb.Queries, ids []int64, stopped *stops.Set) (map[int64][]string, error) {
	subscribers, err := q.EverSubscribed(ctx, ids)
	receivers := make(map[int64][]string)
	for _, s := range subscribers {
		rows, err := q.ProgressOf(ctx, eventsdb.ProgressOfParams{Subscriber: s.Subscriber, HistoryOf: s.Subscriber, RetiredAt: s.ForgottenAt, Ids: ids})
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			p := progressOf(s.Subscriber, row, stopped)
			p.readsBefore = true
			if p.hasHad() {
				receivers[row.ID] = append(receivers[row.ID], s.Subscriber)
			}
		}
	}
	return receivers, err
}
