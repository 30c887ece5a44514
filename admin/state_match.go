package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
)

// firstScanSize is how many events the first step of a search looks at. Each further step doubles it.
const firstScanSize = 250

// scanPage visits a page of the events that match a filter, in the page's order. It looks at no more
// than so many events of each source. next is as in [Listing].
func (r *roster) scanPage(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	return r.scanPageWith(ctx, r.matching, f, p, scanLimit, visit)
}

// matcher returns those of some events that match a filter, in rising order.
type matcher func(ctx context.Context, f Filter, ids []int64) ([]Event, error)

func (r *roster) scanPageWith(ctx context.Context, match matcher, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	f, err = r.normalize(ctx, f)
	if err != nil {
		return nil, err
	}
	sources, err := r.perAggregateType(ctx, f, r.sources)
	if err != nil {
		return nil, err
	}
	s := p.span()
	m := newMerger(sources, s, scanLimit)
	for step, left := int64(firstScanSize), p.Limit; !m.done(); step = min(2*step, 4*readBatchSize) {
		ids, err := m.next(ctx, step)
		if err != nil {
			return nil, err
		}
		found, err := match(ctx, f, ids)
		if err != nil {
			return nil, err
		}
		for _, e := range inScanOrder(s, found) {
			if left == 0 {
				return next, nil
			}
			visit(e)
			left = left - 1
			next = new(e.ID)
		}
	}
	return m.position(), nil
}

// normalize returns a filter with its default state, and with one meaning of its aggregate.
func (r *roster) normalize(ctx context.Context, f Filter) (Filter, error) {
	f.State = cmp.Or(f.State, Unpublished)
	if f.State == All && r.isOnlySubscriber(f.Subscriber) {
		f.Subscriber = ""
	}
	return f.resolveAggregate(ctx, r.q)
}

// matching returns those of some events that pass [Filter.apply], in rising order.
func (r *roster) matching(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	err = r.forEachState(ctx, ids, false, func(s *eventState) {
		if e, matches := f.apply(s); matches {
			found = append(found, e)
		}
	})
	return found, err
}

// perAggregateType returns the sources of a filter. No index begins with the aggregate's id, so an
// id without a type gets sources for each type that has it.
func (r *roster) perAggregateType(ctx context.Context, f Filter, sourcesOf func(context.Context, Filter) ([]idSource, error)) ([]idSource, error) {
	if !f.AggregateID.Valid || f.AggregateType != "" {
		return sourcesOf(ctx, f)
	}
	types, err := r.q.TypesOfAggregateID(ctx, f.AggregateID.UUID)
	if err != nil {
		return nil, err
	}
	var all []idSource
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

// merger reads several sources in step.
type merger struct {
	sources []idSource
	remaining   []span  // by source
	budgets    []int64 // how many more events each source may look at
	unscanned    span    // that some source has yet to read
	buffered   []int64 // found in rest
}

// newMerger returns a merger that reads a span, and at most limit events of each source.
func newMerger(sources []idSource, s span, limit int64) *merger {
	return &merger{
		sources: sources,
		remaining:   slices.Repeat([]span{s}, len(sources)),
		budgets:    slices.Repeat([]int64{limit}, len(sources)),
		unscanned:    s,
	}
}

// position returns the [Page].After at which reading continues; nil: all is read.
func (m *merger) position() *int64 {
	switch {
	case m.unscanned.empty():
		return nil
	case m.unscanned.descending:
		return new(m.unscanned.last + 1)
	}
	return new(m.unscanned.first - 1)
}

// done reports whether all is read, or a hindmost source may look no further.
func (m *merger) done() bool {
	for i, s := range m.remaining {
		if m.budgets[i] == 0 && !s.empty() && !m.unscanned.startsBefore(s) {
			return true
		}
	}
	return m.unscanned.empty()
}

// next moves the hindmost sources on, and returns the ids that all sources have passed.
func (m *merger) next(ctx context.Context, most int64) (ids []int64, err error) {
	slowest := noIDs
	for i, find := range m.sources {
		if s := m.remaining[i]; !s.empty() && !m.unscanned.startsBefore(s) {
			most := min(most, m.budgets[i])
			m.budgets[i] -= most
			ids, m.remaining[i], err = find(ctx, s, most)
			if err != nil {
				return nil, err
			}
			m.buffered = append(m.buffered, ids...)
		}
		if s := m.remaining[i]; !s.empty() && (slowest.empty() || s.startsBefore(slowest)) {
			slowest = s
		}
	}
	m.unscanned = slowest
	if slowest.descending {
		m.unscanned.first = math.MinInt64 // one source may end before the others
	}
	ids = slices.DeleteFunc(slices.Clone(m.buffered), m.unscanned.contains)
	m.buffered = slices.DeleteFunc(m.buffered, func(id int64) bool { return !m.unscanned.contains(id) })
	return ids, nil
}

// startsBefore reports whether reading begins earlier in one span than in another.
func (s span) startsBefore(other span) bool {
	return s.descending && s.last > other.last || !s.descending && s.first < other.first
}

func (f Filter) matchesError(text string) bool {
	return f.ErrorContains == "" || strings.Contains(strings.ToLower(text), strings.ToLower(f.ErrorContains))
}

// apply returns an event with the lacks that match. Sources have checked type, aggregate and age.
func (f Filter) apply(s *eventState) (e Event, matches bool) {
	if f.State == Published {
		return s.Event, f.matchesError(s.LastError)
	}
	if f.State == All && f.Subscriber == "" && f.matchesError(s.LastError) {
		return s.Event, true
	}
	deliveries := s.outstandingFor(f.Subscriber)
	state := f.State
	switch worst := s.eventFor(deliveries).State; state {
	case Pending, Waiting, Held: // an event is in only one of these lists
		if worst != state && (state != Pending || worst != Waiting) {
			return e, false
		}
		if state == Pending {
			state = Waiting
		}
	}
	deliveries = slices.DeleteFunc(deliveries, func(l Lack) bool {
		return !f.matchesError(l.LastError) || state != All && state != Unpublished && l.Standing() != state
	})
	return s.eventFor(deliveries), len(deliveries) > 0
}

// sources returns sources that together find all events that can match a filter.
func (r *roster) sources(ctx context.Context, f Filter) ([]idSource, error) {
	switch {
	case f.State == Published:
		return []idSource{r.rowSource(f, Published)}, nil
	case f.State == All && f.Subscriber == "" && f.ErrorContains == "":
		return []idSource{r.rowSource(f, All)}, nil
	case f.State == All && f.Subscriber == "":
		return []idSource{r.owedSource(f), r.rowSource(f, All)}, nil
	case f.State == Dead:
		return []idSource{r.owedSource(f), r.rowSource(f, Dead)}, nil
	case f.State == Retrying:
		ids, err := r.q.RowsInRetry(ctx, ProblemsAtMost)
		if len(ids) == ProblemsAtMost {
			return []idSource{r.owedSource(f), r.rowSource(f, Unpublished)}, err
		}
		return []idSource{r.owedSource(f), r.listSource(f, ids)}, err
	}
	members := r.membersWhere(func(m *member) bool { return f.Subscriber == "" || m.Name == f.Subscriber })
	if f.State == Held && !r.hasRowInRetry { // this spares a walk through the backlog of a group that is down
		if ids, complete, err := r.idsFromOwed(ctx, members, true, ProblemsAtMost); err != nil || complete {
			return []idSource{r.listSource(f, ids)}, err
		}
	}
	onward, err := r.onwardSource(ctx, f, members)
	if err != nil {
		return nil, err
	}
	sources := []idSource{r.owedSource(f), onward}
	if f.Subscriber == "" {
		sources = append(sources, r.rowSource(f, Unpublished))
		members = slices.DeleteFunc(members, (*member).isFormer)
	} else if slices.ContainsFunc(members, (*member).usesEventRow) {
		retrying, err := r.q.RowsInRetry(ctx, ProblemsAtMost)
		if err != nil {
			return nil, err
		}
		sources = append(sources, r.rowSource(f, Dead), r.listSource(f, retrying))
	}
	scans, err := r.planMarkScans(ctx, members)
	for _, scan := range scans {
		sources = append(sources, r.unmarkedSource(f, scan))
	}
	return sources, err
}

// onwardSource finds the events that some subscribers lack because of an onward row. If those are many,
// it finds all events from the first owed one on.
func (r *roster) onwardSource(ctx context.Context, f Filter, members []*member) (idSource, error) {
	ids, complete, err := r.idsFromOwed(ctx, members, false, ProblemsAtMost)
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
	return r.rowSource(f, All).startingAt(slices.Min(ids)), nil
}

// idsFromOwed returns the events from the failed or the onward rows of some subscribers on, in their
// aggregates. whole is false if a subscriber has more than so many.
func (r *roster) idsFromOwed(ctx context.Context, members []*member, fromFailed bool, most int64) (ids []int64, complete bool, err error) {
	for _, m := range members {
		if !m.Owed || !fromFailed && !m.Onward {
			continue
		}
		more, err := r.q.Followers(ctx, eventsdb.FollowersParams{Subscriber: m.Name, Failed: fromFailed, Most: most + 1})
		ids = append(ids, more...)
		if err != nil || int64(len(more)) > most {
			return ids, false, err
		}
	}
	return ids, true, nil
}
