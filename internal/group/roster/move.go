package roster

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/group/scans"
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
	slices.Sort(ids)
	for page := range slices.Chunk(slices.Compact(ids), int(e.PageSize)) {
		events, err := e.readProgress(ctx, involved, page)
		if err == nil {
			err = e.writeEdits(ctx, involved, list.reassign(events, merge))
		}
		if err != nil {
			return fmt.Errorf("move undelivered events: %w", err)
		}
	}
	return nil
}

// readProgress returns those of the given events that exist, by id.
func (e Editor) readProgress(ctx context.Context, involved changes, ids []int64) (map[int64]movingEvent, error) {
	events := make(map[int64]movingEvent)
	for _, c := range involved {
		name := c.after.name
		requests, err := reasons.Requests(ctx, e.Queries, name, ids)
		if err != nil {
			return nil, err
		}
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
			_, requested := requests[row.ID]
			events[row.ID].progress[name] = progress{
				subscriber:  name,
				readsBefore: c.before.hasUnknownTypes() || periods.Matches(c.before.types, row.EventType),
				readsNow:    periods.Matches(c.after.types, row.EventType),
				unread:      row.Unread,
				owed:        row.Owed,
				failed:      row.Failed,
				replayed:    row.Owed && requested,
				receipt:     row.Receipt,
				subscribed:  handled[row.ID] || periods.Matches(row.TypesThen, row.EventType),
			}
		}
	}
	return events, nil
}

func (e Editor) writeEdits(ctx context.Context, involved changes, all map[string]edits) error {
	// Copy all failures before any is deleted, because two subscribers can swap types.
	for name, own := range all {
		p := eventsdb.CopyFailuresParams{Subscriber: name, Ids: own.ids(func(e edit) bool { return e.failureFrom != "" })}
		for _, id := range p.Ids {
			p.Givers = append(p.Givers, own[id].failureFrom)
		}
		if err := e.Queries.CopyFailures(ctx, p); err != nil {
			return err
		}
	}
	for _, c := range involved {
		if err := all[c.after.name].write(ctx, e.Queries, c.after); err != nil {
			return err
		}
	}
	return nil
}

func (own edits) write(ctx context.Context, q *eventsdb.Queries, r record) error {
	owed := own.ids(func(e edit) bool { return e.owe })
	if _, err := q.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: r.name, Ids: owed}); err != nil {
		return err
	}
	if err := r.followTypes(ctx, q, owed); err != nil {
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
		Owed:       owed,
		Ceded:      own.ids(func(e edit) bool { return e.ceded }),
		Inherited:  own.ids(func(e edit) bool { return e.inherited || e.requested }),
	})
}
