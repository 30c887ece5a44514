package roster

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// move reassigns the existing events of the moved types. Events that wait for a giver or taker must
// have been queued before. The caller saves the new types in the same transaction, so that the
// takers read all later events.
func (e Editor) move(ctx context.Context, all changes, list moves, merge bool) error {
	involved := all.where(func(c change) bool { return list.involve(c.after.name) })
	var types periods.Set
	for _, m := range list {
		types = types.Union(m.types)
	}
	var ids []int64
	for _, c := range involved {
		name := c.after.name
		err := e.finish(ctx, scans.ExpandReplays(name), scans.Unread(name, types, scans.Collect(&ids)), scans.Owed(name, scans.Collect(&ids)))
		if err != nil {
			return fmt.Errorf("find the undelivered events of %s: %w", name, err)
		}
	}
	if err := e.finish(ctx, scans.Stopped(involved.names(), types.Include, scans.Collect(&ids))); err != nil {
		return fmt.Errorf("find the stopped events: %w", err)
	}
	slices.Sort(ids)
	for page := range slices.Chunk(slices.Compact(ids), int(e.PageSize)) {
		if err := e.movePage(ctx, involved, list, page, merge); err != nil {
			return fmt.Errorf("move undelivered events: %w", err)
		}
	}
	return nil
}

func (e Editor) movePage(ctx context.Context, involved changes, list moves, ids []int64, merge bool) error {
	if err := e.Queries.LockEvents(ctx, ids); err != nil {
		return err
	}
	stopped, err := stops.Read(ctx, e.Queries, ids)
	if err != nil {
		return err
	}
	events, err := e.readProgress(ctx, involved, ids, stopped)
	if err != nil {
		return err
	}
	return e.writeEdits(ctx, involved, list.reassign(events, merge), stopped)
}

// readProgress returns those of the given events that exist, by id.
func (e Editor) readProgress(ctx context.Context, involved changes, ids []int64, stopped *stops.Set) (map[int64]movingEvent, error) {
	events := make(map[int64]movingEvent)
	for _, c := range involved {
		name := c.after.name
		handled, err := e.handledByRetired(ctx, name, ids)
		if err != nil {
			return nil, err
		}
		rows, err := e.Queries.ProgressOf(ctx, eventsdb.ProgressOfParams{Subscriber: name, HistoryOf: name, Ids: ids})
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			if events[row.ID].progress == nil {
				events[row.ID] = movingEvent{row.EventType, make(map[string]progress)}
			}
			p := progressOf(name, row, stopped)
			p.readsBefore = c.before.hasUnknownTypes() || periods.Matches(c.before.types, row.EventType)
			p.readsNow = periods.Matches(c.after.types, row.EventType)
			p.subscribed = p.subscribed || handled[row.ID]
			events[row.ID].progress[name] = p
		}
	}
	return events, nil
}

func progressOf(name string, row eventsdb.ProgressOfRow, stopped *stops.Set) progress {
	return progress{
		subscriber: name,
		unread:     row.Unread,
		owed:       row.Owed,
		failed:     row.Failed,
		replayed:   row.Request.Valid,
		request:    row.Request.UUID,
		receipt:    row.Receipt,
		subscribed: periods.Matches(row.TypesThen, row.EventType),
		served:     row.Served,
		stop:       stopped.Events[row.ID][name],
	}
}

func (e Editor) writeEdits(ctx context.Context, involved changes, all map[string]edits, stopped *stops.Set) error {
	// Copy all failures before any is deleted, because two subscribers can swap types.
	for name, own := range all {
		p := eventsdb.OweMovedParams{Subscriber: name, Ids: own.ids(func(e edit) bool { return e.owe })}
		for _, id := range p.Ids {
			p.Givers = append(p.Givers, cmp.Or(own[id].failureFrom, name))
			p.Requests = append(p.Requests, own[id].request)
		}
		if err := e.Queries.OweMoved(ctx, p); err != nil {
			return err
		}
		for _, id := range own.ids(func(e edit) bool { return e.stop.State != "" }) {
			stopped.Put(id, name, own[id].stop)
		}
	}
	for _, c := range involved {
		if err := all[c.after.name].write(ctx, e.Queries, c.after); err != nil {
			return err
		}
	}
	return stopped.Store(ctx, e.Queries)
}

func (own edits) write(ctx context.Context, q *eventsdb.Queries, r record) error {
	if err := r.followTypes(ctx, q, own.ids(func(e edit) bool { return e.owe })); err != nil {
		return err
	}
	err := q.MarkEvents(ctx, eventsdb.MarkEventsParams{
		Subscriber: r.name,
		Ids:        own.ids(func(e edit) bool { return e.mark }),
		Finished:   own.ids(func(e edit) bool { return e.finish }),
	})
	if err != nil {
		return err
	}
	return q.RecordMove(ctx, eventsdb.RecordMoveParams{
		Subscriber: r.name,
		Types:      r.types,
		Owed:       own.ids(func(e edit) bool { return e.owe && e.request == uuid.Nil }),
		Ceded:      own.ids(func(e edit) bool { return e.ceded }),
		Inherited:  own.ids(func(e edit) bool { return e.inherited }),
	})
}
