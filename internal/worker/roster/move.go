package roster

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// party is a subscriber that gives or takes types in a move.
type party struct {
	name          string
	before, after []string // its types
	// inherits is true if the events that the giver has handled count as this subscriber's own.
	inherits bool
}

// standing is how far one party has got with one event.
type standing struct {
	eventsdb.StandingsRow
	*reassigned
	replayed bool // an operator has asked for the event again
}

// outstanding reports whether the party would get the event if nothing moved.
func (s standing) outstanding() bool {
	return s.Owed || s.Unread && periods.Matches(s.before, s.EventType)
}

func (s standing) lacks() bool { return s.outstanding() && !s.Receipt }

func (s standing) handled() bool {
	return s.Receipt || !s.outstanding() && periods.Matches(s.TypesThen, s.EventType)
}

// reassign decides who owes one event after a move: an event that either side has handled stays
// handled, and the taker owes any other event that either side lacks. It does no I/O.
func reassign(givers, takers []standing) {
	given := slices.ContainsFunc(givers, standing.lacks)
	handled := slices.ContainsFunc(givers, standing.handled)
	replayed := func(s standing) bool { return s.replayed && s.lacks() }

	taken := false
	for _, taker := range takers {
		owes := (given || taker.lacks()) && !handled && !taker.handled()
		owes = owes || replayed(taker) || slices.ContainsFunc(givers, replayed)
		taken = taken || owes || taker.handled()
		if owes {
			taker.owe(givers)
		} else {
			taker.finish(handled && taker.inherits)
		}
	}
	for _, giver := range givers {
		if giver.lacks() && !taken { // Another giver has handled it, which does not serve this one.
			giver.owe(nil)
		} else {
			giver.finish(false)
		}
	}
}

// reassigned collects the changes to one party's progress, as event ids.
type reassigned struct {
	party
	marked, owed, finished, ceded, inherited []int64
	failures                                 eventsdb.CopyFailuresParams
}

// owe makes the event outstanding for the party, with the attempts that a giver has used.
func (s standing) owe(givers []standing) {
	failed := slices.IndexFunc(givers, func(giver standing) bool { return giver.Failed })
	switch {
	case failed >= 0 && !s.Failed:
		s.failures.Ids = append(s.failures.Ids, s.ID)
		s.failures.Givers = append(s.failures.Givers, givers[failed].name)
	case s.Unread && periods.Matches(s.after, s.EventType):
		return // The normal fetch delivers the event.
	}
	s.owed = append(s.owed, s.ID)
	if s.Unread {
		s.marked = append(s.marked, s.ID)
	}
}

// finish makes sure that the party does not get the event.
func (s standing) finish(inherited bool) {
	if s.Unread && periods.Matches(slices.Concat(s.before, s.after), s.EventType) {
		s.marked = append(s.marked, s.ID)
	}
	if s.Owed || s.Receipt {
		s.finished = append(s.finished, s.ID)
	}
	switch {
	case inherited && !s.handled(), s.Receipt && !periods.Matches(s.TypesThen, s.EventType):
		s.inherited = append(s.inherited, s.ID)
	case s.lacks():
		s.ceded = append(s.ceded, s.ID)
	}
}

// move reassigns the existing events of the moved types. Events that wait in the parties' periods
// must have been queued before. The caller saves the parties' new types in the same transaction, so
// that the takers read all later events.
func (e Editor) move(ctx context.Context, parties []party, moves []move) error {
	var types periods.Set
	for _, m := range moves {
		types = types.Union(m.types)
	}
	var ids []int64
	for _, p := range parties {
		open, err := e.openEvents(ctx, p.name, types)
		if err != nil {
			return fmt.Errorf("find the undelivered events of %s: %w", p.name, err)
		}
		ids = append(ids, open...)
	}
	slices.Sort(ids)
	for page := range e.pages(slices.Compact(ids)) {
		if err := e.movePage(ctx, parties, moves, page); err != nil {
			return fmt.Errorf("move undelivered events: %w", err)
		}
	}
	return nil
}

// openEvents returns the events that a subscriber is owed, and its unread ones of the given types.
func (e Editor) openEvents(ctx context.Context, name string, types periods.Set) ([]int64, error) {
	if err := e.expandReplays(ctx, name); err != nil {
		return nil, err
	}
	ids, _, err := e.unreadEvents(ctx, name, types, math.MaxInt)
	for position := allFailures(); err == nil && !position.done; {
		var owed []int64
		owed, err = position.nextOwed(ctx, e.Queries, name, e.PageSize())
		ids = append(ids, owed...)
	}
	return ids, err
}

func (e Editor) movePage(ctx context.Context, parties []party, moves []move, ids []int64) error {
	var changes []*reassigned
	givers := make(map[int64][]standing)
	takers := make(map[int64][]standing)
	for _, p := range parties {
		change := &reassigned{party: p}
		changes = append(changes, change)
		standings, err := e.standings(ctx, change, ids)
		if err != nil {
			return err
		}
		for _, s := range standings {
			switch {
			case slices.ContainsFunc(moves, func(m move) bool { return m.giver == p.name && m.types.Has(s.EventType) }):
				givers[s.ID] = append(givers[s.ID], s)
			case slices.ContainsFunc(moves, func(m move) bool { return m.taker == p.name && m.types.Has(s.EventType) }):
				takers[s.ID] = append(takers[s.ID], s)
			}
		}
	}
	for _, id := range ids {
		reassign(givers[id], takers[id])
	}

	// Copy all failures before any is deleted, because two subscribers can swap types.
	for _, change := range changes {
		change.failures.Subscriber = change.name
		if err := e.Queries.CopyFailures(ctx, change.failures); err != nil {
			return err
		}
	}
	for _, change := range changes {
		if err := change.write(ctx, e.Queries); err != nil {
			return err
		}
	}
	return nil
}

func (e Editor) standings(ctx context.Context, of *reassigned, ids []int64) ([]standing, error) {
	replays, err := e.Queries.ReplaysOf(ctx, eventsdb.ReplaysOfParams{Subscriber: of.name, Ids: ids})
	if err != nil {
		return nil, err
	}
	replayed := make(map[int64]bool)
	for _, replay := range replays {
		replayed[ids[replay.Position-1]] = true
	}
	handled, err := e.handledByRetired(ctx, of.name, ids)
	if err != nil {
		return nil, err
	}
	rows, err := e.Queries.Standings(ctx, eventsdb.StandingsParams{Subscriber: of.name, HistoryOf: of.name, Ids: ids})
	var standings []standing
	for _, row := range rows {
		if handled[row.ID] {
			row.TypesThen = []string{"*"}
		}
		standings = append(standings, standing{row, of, row.Owed && replayed[row.ID]})
	}
	return standings, err
}

func (c *reassigned) write(ctx context.Context, q *eventsdb.Queries) error {
	if _, err := q.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: c.name, Ids: c.owed}); err != nil {
		return err
	}
	err := q.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: c.name, Ids: c.owed, Patterns: periods.Patterns(c.after), Reason: Unwanted})
	if err != nil {
		return err
	}
	err = q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: c.name, Ids: c.marked, Finished: c.finished})
	if err != nil || len(c.owed)+len(c.ceded)+len(c.inherited) == 0 {
		return err
	}
	return q.RecordMove(ctx, eventsdb.RecordMoveParams{
		Subscriber: c.name,
		Types:      c.after,
		Owed:       multirange(c.owed),
		Ceded:      multirange(c.ceded),
		Inherited:  multirange(c.inherited),
	})
}

// multirange returns ids as the text of an int8multirange. PostgreSQL joins adjacent ranges.
func multirange(ids []int64) string {
	ranges := make([]string, len(ids))
	for i, id := range ids {
		ranges[i] = fmt.Sprintf("[%d,%[1]d]", id)
		if id == math.MaxInt64 { // A range cannot end at the highest number.
			ranges[i] = fmt.Sprintf("[%d,)", id)
		}
	}
	return "{" + strings.Join(ranges, ",") + "}"
}
