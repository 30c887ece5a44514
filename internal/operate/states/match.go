package states

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// FirstScanSize is how many events the first step of a scan examines. Each further step doubles the
// number, up to a cap.
const FirstScanSize = 250

// ScanPage calls visit for one page of the events that match f, in page order. It returns the value
// for inspect.Listing.Next.
//
// No index contains an event's state, so a scan has two stages. First, several sources (see
// [Source]) find candidate ids through indexes, each examining at most scanLimit events. Then the
// state of each candidate is derived and tested against f.
func (r *Roster) ScanPage(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	return r.scanPageWith(ctx, r.Sources, r.Matching, f, p, scanLimit, visit)
}

// matcher returns the events among ids that match f, in ascending id order.
type matcher func(ctx context.Context, f Filter, ids []int64) ([]Event, error)

// scanPageWith is like [Roster.ScanPage], with other candidates or another test.
func (r *Roster) scanPageWith(
	ctx context.Context, sourcesOf func(context.Context, Filter) ([]Source, error), match matcher,
	f Filter, p Page, scanLimit int64, visit func(Event),
) (next *int64, err error) {
	sources, err := r.PerAggregateType(ctx, f, sourcesOf)
	if err != nil {
		return nil, err
	}

	s := p.Span()
	m := NewMerger(sources, s, scanLimit)
	left := p.Limit
	for step := int64(FirstScanSize); !m.Done(); step = min(2*step, 4*readBatchSize) {
		ids, err := m.Next(ctx, step)
		if err != nil {
			return nil, err
		}
		found, err := match(ctx, f, ids)
		if err != nil {
			return nil, err
		}
		for _, e := range InScanOrder(s, found) {
			if left == 0 {
				return next, nil
			}
			visit(e)
			left--
			next = new(e.ID)
		}
	}
	return m.Position(), nil
}

// Matching is the default [matcher]. It derives the full state of each event.
func (r *Roster) Matching(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	err = r.ForEachState(ctx, ids, false, func(s *Derived) {
		if e, matches := f.apply(s); matches {
			found = append(found, e)
		}
	})
	return found, err
}

// PerAggregateType returns sourcesOf(f). If f has an aggregate id but no aggregate type, it
// combines the sources of each type that uses the id, because no index starts with aggregate_id.
func (r *Roster) PerAggregateType(
	ctx context.Context, f Filter, sourcesOf func(context.Context, Filter) ([]Source, error),
) ([]Source, error) {
	if !f.AggregateID.Valid || f.AggregateType != "" {
		return sourcesOf(ctx, f)
	}
	types, err := r.Queries.TypesOfAggregateID(ctx, f.AggregateID.UUID)
	if err != nil {
		return nil, err
	}

	var all []Source
	for _, aggregateType := range types {
		f.AggregateType = aggregateType
		sources, err := sourcesOf(ctx, f)
		if err != nil {
			return nil, err
		}
		all = append(all, sources...)
	}
	return all, nil
}

// Merger scans the same span with several sources, which advance at different speeds. It releases
// an id only after every source has passed it, so that a page never skips an event.
type Merger struct {
	sources   []Source
	remaining []Span  // per source, the span that it has yet to scan
	budgets   []int64 // per source, how many more events it may examine
	unscanned Span    // the span that at least one source has yet to scan
	buffered  []int64 // ids that faster sources have found inside unscanned
}

// NewMerger returns a merger that scans s, and lets each source examine at most limit events.
func NewMerger(sources []Source, s Span, limit int64) *Merger {
	return &Merger{
		sources:   sources,
		remaining: slices.Repeat([]Span{s}, len(sources)),
		budgets:   slices.Repeat([]int64{limit}, len(sources)),
		unscanned: s,
	}
}

// Position returns the [Page].After value at which the scan resumes, or nil if it is complete.
func (m *Merger) Position() *int64 {
	switch {
	case m.unscanned.empty():
		return nil
	case m.unscanned.descending:
		return new(m.unscanned.last + 1)
	}
	return new(m.unscanned.first - 1)
}

// Done reports whether the scan is complete, or its slowest source has used up its budget.
func (m *Merger) Done() bool {
	for i, s := range m.remaining {
		if m.budgets[i] == 0 && m.isSlowest(s) {
			return true
		}
	}
	return m.unscanned.empty()
}

// isSlowest reports whether a source with the given remaining span is unfinished, and no other
// source is behind it.
func (m *Merger) isSlowest(remaining Span) bool {
	return !remaining.empty() && !m.unscanned.startsBefore(remaining)
}

// Next advances the slowest sources by up to limit events each. It returns the ids that all sources
// have now passed, unsorted and possibly with duplicates.
func (m *Merger) Next(ctx context.Context, limit int64) (ids []int64, err error) {
	var steps []batch.Step
	for i, find := range m.sources {
		if s := m.remaining[i]; m.isSlowest(s) {
			step := min(limit, m.budgets[i])
			m.budgets[i] -= step
			steps = append(steps, func(ctx context.Context) error {
				found, rest, err := find(ctx, s, step)
				m.buffered = append(m.buffered, found...)
				m.remaining[i] = rest
				return err
			})
		}
	}
	if err := batch.Do(ctx, steps...); err != nil {
		return nil, err
	}

	slowest := noIDs
	for _, s := range m.remaining {
		if !s.empty() && (slowest.empty() || s.startsBefore(slowest)) {
			slowest = s
		}
	}

	m.unscanned = slowest
	if slowest.descending {
		// The slowest source may stop at a minimum id. The other sources still have to scan the ids
		// below it.
		m.unscanned.first = math.MinInt64
	}
	ids = slices.DeleteFunc(slices.Clone(m.buffered), m.unscanned.contains)
	m.buffered = slices.DeleteFunc(m.buffered, func(id int64) bool { return !m.unscanned.contains(id) })
	return ids, nil
}

// startsBefore reports whether s starts earlier than other, in scan order.
func (s Span) startsBefore(other Span) bool {
	return s.descending && s.last > other.last || !s.descending && s.first < other.first
}

// Sources returns the sources that together find every event that can match f.
func (r *Roster) Sources(ctx context.Context, f Filter) ([]Source, error) {
	replayed := f.State == InReplay
	f.SkipWithdrawn = f.SkipWithdrawn && f.State != InWithdrawal
	f.State = f.State.stored()
	switch {
	case f.State == Published:
		return []Source{r.RowSource(f, Published)}, nil
	case f.State == All && f.Subscriber == "" && f.ErrorContains == "":
		return []Source{r.RowSource(f, All)}, nil
	case f.State == All && f.Subscriber == "":
		return []Source{r.owedSource(f), r.RowSource(f, All)}, nil
	case r.Mirrored && (f.State == Dead || f.State == Retrying):
		return []Source{r.owedSource(f)}, nil
	case f.State == Dead:
		return []Source{r.owedSource(f), r.RowSource(f, Dead)}, nil
	case f.State == Retrying:
		ids, err := r.Queries.RowsInRetry(ctx, Limit)
		if len(ids) == Limit {
			// Too many events are retrying to list their ids, so scan all unpublished events.
			return []Source{r.owedSource(f), r.RowSource(f, Unpublished)}, err
		}
		return []Source{r.owedSource(f), r.listSource(f, ids)}, err
	}

	members := r.MembersWhere(func(m *Member) bool { return f.Subscriber == "" || m.Name == f.Subscriber })
	if f.State == Held && !r.hasRowInRetry {
		// No event is retrying in events.outbox, so only failures in events.outbox_owed can block
		// events. Starting from those rows avoids scanning the whole backlog of a group that is
		// down.
		ids, complete, err := r.idsFromOwed(ctx, members, true, Limit)
		if err != nil || complete {
			return []Source{r.listSource(f, ids)}, err
		}
	}

	onward, err := r.onwardSource(ctx, f, members)
	if err != nil {
		return nil, err
	}
	if replayed {
		f.State = InReplay
		return []Source{r.owedSource(f), onward}, nil
	}
	sources := []Source{r.owedSource(f), onward}
	if f.Subscriber == "" && f.State == stoppable && r.Mirrored {
		sources = append(sources, r.RowSource(f, stoppable))
	} else if f.Subscriber == "" {
		sources = append(sources, r.RowSource(f, Unpublished))
	} else if slices.ContainsFunc(members, (*Member).usesEventRow) {
		retrying, err := r.Queries.RowsInRetry(ctx, Limit)
		if err != nil {
			return nil, err
		}
		sources = append(sources, r.RowSource(f, Dead), r.listSource(f, retrying))
	}

	scans, err := r.planMarkScans(ctx, members)
	for _, scan := range scans {
		sources = append(sources, r.unmarkedSource(f, scan))
	}
	return sources, err
}

// onwardSource returns a source of the events that are queued for members by onward rows. An onward
// row is a row of events.outbox_owed that queues an event and all later events of its aggregate. If
// there are too many such events to list, the source scans all events, starting at the first queued
// one.
func (r *Roster) onwardSource(ctx context.Context, f Filter, members []*Member) (Source, error) {
	ids, complete, err := r.idsFromOwed(ctx, members, false, Limit)
	if err != nil || complete {
		return r.listSource(f, ids), err
	}

	for _, state := range []State{Waiting, Retrying} {
		first, _, err := r.owedSource(Filter{State: state, Subscriber: f.Subscriber})(ctx, allIDs, 1)
		if err != nil {
			return nil, err
		}
		ids = append(ids, first...)
	}
	return r.RowSource(f, All).startingAt(slices.Min(ids)), nil
}

// idsFromOwed returns the events that have an onward row (see [Roster.onwardSource]) for one of
// members, and the later events of their aggregates. If fromFailed is set, it starts from the
// retrying deliveries in events.outbox_owed instead. complete is false if a subscriber has more
// than limit such events.
func (r *Roster) idsFromOwed(
	ctx context.Context, members []*Member, fromFailed bool, limit int64,
) (ids []int64, complete bool, err error) {
	p := eventsdb.FollowersParams{Failed: fromFailed, Most: limit + 1}
	for _, m := range members {
		if m.Owed && (fromFailed || m.Onward) {
			p.Subscribers = append(p.Subscribers, m.Name)
		}
	}
	if len(p.Subscribers) == 0 {
		return nil, true, nil
	}
	found, err := r.Queries.Followers(ctx, p)
	return found.Ids, err == nil && found.Longest <= limit, err
}

// ScanParts is a faster [Roster.ScanPage] for inspect.Count and inspect.Find, which only need to
// know which deliveries match. The events passed to visit may have only ID and LackedBy set.
func (r *Roster) ScanParts(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	if f.State.stored() == Dead || f.State == Retrying {
		return r.scanPageWith(ctx, r.Sources, r.matchingFailures, f, p, scanLimit, visit)
	}
	return r.ScanPage(ctx, f, p, scanLimit, visit)
}

// matchingFailures is a [matcher] for the states [Dead] and [Retrying].
//
// A failure is stored either in events.outbox or, for a single subscriber, in events.outbox_owed.
// Only an event with a failure in events.outbox needs its full state derived. For other events, the
// rows in events.outbox_owed are enough. That avoids the slowest queries, which read each
// subscriber's progress and the aggregate's earlier events.
func (r *Roster) matchingFailures(ctx context.Context, f Filter, ids []int64) ([]Event, error) {
	rows, err := r.Queries.RowFailuresAmong(ctx, ids)
	if err != nil {
		return nil, err
	}
	var failedRows []int64
	for _, row := range rows {
		failedRows = append(failedRows, row.ID)
	}
	found, err := r.Matching(ctx, f, failedRows)
	if err != nil {
		return nil, err
	}

	owed, err := r.Queries.OwedOf(ctx, eventsdb.OwedOfParams{Ids: ids, Subscribers: namesOf(r.Members)})
	if err != nil {
		return nil, err
	}
	stopped, err := stops.ReadWithOperators(ctx, r.Queries, ids)
	if err != nil {
		return nil, err
	}
	for _, row := range owed {
		_, rowFailed := slices.BinarySearch(failedRows, row.OutboxID)
		l := owedDelivery(row)
		l.noteWithdrawal(stopped.Events[row.OutboxID])
		otherSubscriber := f.Subscriber != "" && f.Subscriber != l.Subscriber
		matches := !otherSubscriber && l.State == f.State.stored() && f.selects(l)
		if rowFailed || !matches {
			continue
		}

		if len(found) == 0 || found[len(found)-1].ID != row.OutboxID {
			found = append(found, Event{ID: row.OutboxID})
		}
		e := &found[len(found)-1]
		e.LackedBy = append(e.LackedBy, l)
		// Sort the names bytewise, to agree with [Roster.Matching]. OwedOf sorts them by the
		// database's collation.
		slices.SortFunc(e.LackedBy, func(a, b Delivery) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	}

	slices.SortFunc(found, func(a, b Event) int { return cmp.Compare(a.ID, b.ID) })
	return found, nil
}
