package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
)

// firstLook is how many events the first step of a search looks at. Each further step doubles it.
const firstLook = 250

// search visits a page of the events that match a filter, in the page's order. It looks at no more
// than so many events of each source. next is as in [Listing].
func (r *roster) search(ctx context.Context, f Filter, p Page, most int64, visit func(Event)) (next *int64, err error) {
	return r.searchWith(ctx, r.matching, f, p, most, visit)
}

// matcher returns those of some events that match a filter, in rising order.
type matcher func(ctx context.Context, f Filter, ids []int64) ([]Event, error)

func (r *roster) searchWith(ctx context.Context, match matcher, f Filter, p Page, most int64, visit func(Event)) (next *int64, err error) {
	f, err = r.normalize(ctx, f)
	if err != nil {
		return nil, err
	}
	sources, err := r.perAggregateType(ctx, f, r.sources)
	if err != nil {
		return nil, err
	}
	s := p.span()
	m := newMerger(sources, s, most)
	for step, left := int64(firstLook), p.Limit; !m.done(); step = min(2*step, 4*readAtOnce) {
		ids, err := m.next(ctx, step)
		if err != nil {
			return nil, err
		}
		found, err := match(ctx, f, ids)
		if err != nil {
			return nil, err
		}
		for _, e := range inOrder(s, found) {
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
	if f.State == All && r.alone(f.Subscriber) {
		f.Subscriber = ""
	}
	return f.resolved(ctx, r.q)
}

// matching returns those of some events that pass [Filter.apply], in rising order.
func (r *roster) matching(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	err = r.each(ctx, ids, false, func(s *standing) {
		if e, matches := f.apply(s); matches {
			found = append(found, e)
		}
	})
	return found, err
}

// perAggregateType returns the sources of a filter. No index begins with the aggregate's id, so an
// id without a type gets sources for each type that has it.
func (r *roster) perAggregateType(ctx context.Context, f Filter, sourcesOf func(context.Context, Filter) ([]source, error)) ([]source, error) {
	if !f.AggregateID.Valid || f.AggregateType != "" {
		return sourcesOf(ctx, f)
	}
	types, err := r.q.TypesOfAggregateID(ctx, f.AggregateID.UUID)
	if err != nil {
		return nil, err
	}
	var all []source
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
	sources []source
	rests   []span  // by source
	left    []int64 // how many more events each source may look at
	rest    span    // that some source has yet to read
	ahead   []int64 // found in rest
}

// newMerger returns a merger that reads a span, and at most limit events of each source.
func newMerger(sources []source, s span, limit int64) *merger {
	return &merger{
		sources: sources,
		rests:   slices.Repeat([]span{s}, len(sources)),
		left:    slices.Repeat([]int64{limit}, len(sources)),
		rest:    s,
	}
}

// position returns the [Page].After at which reading continues; nil: all is read.
func (m *merger) position() *int64 {
	switch {
	case m.rest.empty():
		return nil
	case m.rest.newest:
		return new(m.rest.last + 1)
	}
	return new(m.rest.first - 1)
}

// done reports whether all is read, or a hindmost source may look no further.
func (m *merger) done() bool {
	for i, s := range m.rests {
		if m.left[i] == 0 && !s.empty() && !m.rest.before(s) {
			return true
		}
	}
	return m.rest.empty()
}

// next moves the hindmost sources on, and returns the ids that all sources have passed.
func (m *merger) next(ctx context.Context, most int64) (ids []int64, err error) {
	hindmost := nowhere
	for i, find := range m.sources {
		if s := m.rests[i]; !s.empty() && !m.rest.before(s) {
			most := min(most, m.left[i])
			m.left[i] -= most
			ids, m.rests[i], err = find(ctx, s, most)
			if err != nil {
				return nil, err
			}
			m.ahead = append(m.ahead, ids...)
		}
		if s := m.rests[i]; !s.empty() && (hindmost.empty() || s.before(hindmost)) {
			hindmost = s
		}
	}
	m.rest = hindmost
	if hindmost.newest {
		m.rest.first = math.MinInt64 // one source may end before the others
	}
	ids = slices.DeleteFunc(slices.Clone(m.ahead), m.rest.has)
	m.ahead = slices.DeleteFunc(m.ahead, func(id int64) bool { return !m.rest.has(id) })
	return ids, nil
}

// before reports whether reading begins earlier in one span than in another.
func (s span) before(other span) bool {
	return s.newest && s.last > other.last || !s.newest && s.first < other.first
}

func (f Filter) matchesError(text string) bool {
	return f.ErrorContains == "" || strings.Contains(strings.ToLower(text), strings.ToLower(f.ErrorContains))
}

// apply returns an event with the lacks that match. Sources have checked type, aggregate and age.
func (f Filter) apply(s *standing) (e Event, matches bool) {
	if f.State == Published {
		return s.Event, f.matchesError(s.LastError)
	}
	if f.State == All && f.Subscriber == "" && f.matchesError(s.LastError) {
		return s.Event, true
	}
	lacks := s.of(f.Subscriber)
	state := f.State
	switch worst := s.with(lacks).State; state {
	case Pending, Waiting, Held: // an event is in only one of these lists
		if worst != state && (state != Pending || worst != Waiting) {
			return e, false
		}
		if state == Pending {
			state = Waiting
		}
	}
	lacks = slices.DeleteFunc(lacks, func(l Lack) bool {
		return !f.matchesError(l.LastError) || state != All && state != Unpublished && l.Standing() != state
	})
	return s.with(lacks), len(lacks) > 0
}

// sources returns sources that together find all events that can match a filter.
func (r *roster) sources(ctx context.Context, f Filter) ([]source, error) {
	switch {
	case f.State == Published:
		return []source{r.rows(f, Published)}, nil
	case f.State == All && f.Subscriber == "" && f.ErrorContains == "":
		return []source{r.rows(f, All)}, nil
	case f.State == All && f.Subscriber == "":
		return []source{r.owed(f), r.rows(f, All)}, nil
	case f.State == Dead:
		return []source{r.owed(f), r.rows(f, Dead)}, nil
	case f.State == Retrying:
		ids, err := r.q.RowsInRetry(ctx, ProblemsAtMost)
		if len(ids) == ProblemsAtMost {
			return []source{r.owed(f), r.rows(f, Unpublished)}, err
		}
		return []source{r.owed(f), r.among(f, ids)}, err
	}
	members := r.where(func(m *member) bool { return f.Subscriber == "" || m.Name == f.Subscriber })
	if f.State == Held && !r.inRetry { // this spares a walk through the backlog of a group that is down
		if ids, whole, err := r.followers(ctx, members, true, ProblemsAtMost); err != nil || whole {
			return []source{r.among(f, ids)}, err
		}
	}
	onward, err := r.onward(ctx, f, members)
	if err != nil {
		return nil, err
	}
	sources := []source{r.owed(f), onward}
	if f.Subscriber == "" {
		sources = append(sources, r.rows(f, Unpublished))
		members = slices.DeleteFunc(members, (*member).former)
	} else if slices.ContainsFunc(members, (*member).obeysRow) {
		retrying, err := r.q.RowsInRetry(ctx, ProblemsAtMost)
		if err != nil {
			return nil, err
		}
		sources = append(sources, r.rows(f, Dead), r.among(f, retrying))
	}
	cohorts, err := r.cohorts(ctx, members)
	for _, c := range cohorts {
		sources = append(sources, r.unread(f, c))
	}
	return sources, err
}

// onward finds the events that some subscribers lack because of an onward row. If those are many,
// it finds all events from the first owed one on.
func (r *roster) onward(ctx context.Context, f Filter, members []*member) (source, error) {
	ids, whole, err := r.followers(ctx, members, false, ProblemsAtMost)
	if err != nil || whole {
		return r.among(f, ids), err
	}
	for _, state := range []State{Waiting, Retrying} {
		first, _, err := r.owed(Filter{State: state, Subscriber: f.Subscriber})(ctx, everywhere, 1)
		if err != nil {
			return nil, err
		}
		ids = append(ids, first...)
	}
	return r.rows(f, All).from(slices.Min(ids)), nil
}

// followers returns the events from the failed or the onward rows of some subscribers on, in their
// aggregates. whole is false if a subscriber has more than so many.
func (r *roster) followers(ctx context.Context, members []*member, failed bool, most int64) (ids []int64, whole bool, err error) {
	for _, m := range members {
		if !m.Owed || !failed && !m.Onward {
			continue
		}
		more, err := r.q.Followers(ctx, eventsdb.FollowersParams{Subscriber: m.Name, Failed: failed, Most: most + 1})
		ids = append(ids, more...)
		if err != nil || int64(len(more)) > most {
			return ids, false, err
		}
	}
	return ids, true, nil
}
