package admin

import (
	"context"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// span is a range of ids, both ends included, and the end from which it is read.
type span struct {
	first, last int64
	newest      bool
}

var (
	everywhere = span{first: math.MinInt64, last: math.MaxInt64}
	nowhere    = span{first: 1}
)

func (s span) empty() bool { return s.first > s.last }

func (s span) has(id int64) bool { return s.first <= id && id <= s.last }

// past returns the part of a span that is read after an id.
func (s span) past(id int64) span {
	switch {
	case s.newest && id > s.first:
		s.last = min(s.last, id-1)
	case !s.newest && id < s.last:
		s.first = max(s.first, id+1)
	default:
		return nowhere
	}
	return s
}

// inOrder puts rising values into the order in which a span is read.
func inOrder[T any](s span, rising []T) []T {
	if s.newest {
		slices.Reverse(rising)
	}
	return rising
}

// source finds events that are worth a look, by an index. It looks at no more than so many events
// of a span, and returns the rest of the span. Only [standing] says in which state they are.
type source func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error)

// look reads spans that are given in the order of reading. The filter applies to the events' rows.
func (r *roster) look(ctx context.Context, f Filter, spans []span, most int64) (eventsdb.LookOldestRow, error) {
	if len(spans) == 0 {
		return eventsdb.LookOldestRow{}, nil
	}
	p := f.looking(most)
	for _, s := range spans {
		p.FirstIds = append(p.FirstIds, s.first)
		p.LastIds = append(p.LastIds, s.last)
	}
	if spans[0].newest {
		found, err := r.q.LookNewest(ctx, eventsdb.LookNewestParams(p))
		return eventsdb.LookOldestRow(found), err
	}
	return r.q.LookOldest(ctx, p)
}

// rows finds the events whose own row is in a state: all, published, unpublished or dead.
func (r *roster) rows(f Filter, state State) source {
	f.State = state
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		found, err := r.look(ctx, f, []span{s}, most)
		if found.Looked < most {
			return found.Ids, nowhere, err
		}
		return found.Ids, s.past(found.LastID), err
	}
}

// among finds those of some events that match a filter in all but their state.
func (r *roster) among(f Filter, ids []int64) source {
	f.State = All
	ids = unique(ids)
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		next, rest := s.take(ids, most)
		var spans []span
		for _, id := range next {
			spans = append(spans, span{id, id, s.newest})
		}
		found, err := r.look(ctx, f, spans, most)
		return found.Ids, rest, err
	}
}

// take returns the first of some rising ids that are read in a span, and the rest of the span.
func (s span) take(ids []int64, most int64) ([]int64, span) {
	ids = inOrder(s, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return !s.has(id) }))
	if int64(len(ids)) < most {
		return ids, nowhere
	}
	return ids[:most], s.past(ids[most-1])
}

// owed finds the events with an owed row that matches a filter.
func (r *roster) owed(f Filter) source {
	if f.State == Pending || f.State == Held {
		f.State = Waiting
	}
	return func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error) {
		l := f.looking(most)
		p := eventsdb.MatchOwedOldestParams{
			FirstID: s.first, UpTo: s.last, State: l.State, AggregateType: l.AggregateType, AggregateID: l.AggregateID, ErrorContains: l.ErrorContains,
			EventType: l.EventType, OlderThanUs: l.OlderThanUs, NewerThanUs: l.NewerThanUs, PageSize: most, Subscriber: textOrNil(f.Subscriber),
		}
		if s.newest {
			ids, err = r.q.MatchOwedNewest(ctx, eventsdb.MatchOwedNewestParams(p))
		} else {
			ids, err = r.q.MatchOwedOldest(ctx, p)
		}
		ids, rest = s.take(unique(ids), most)
		return ids, rest, err
	}
}

// from keeps a source from the ids below one.
func (find source) from(id int64) source {
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		s.first = max(s.first, id)
		return find(ctx, s, most)
	}
}

// cohort is some subscribers whose unread events are searched together. An id that was rolled back
// has no bit, and so costs one index lookup for all of them.
type cohort struct {
	names []string
	state State // of the rows that they can lack: unpublished or all
	first int64 // no lower id is searched
}

// cohorts returns searches that together find the unread events of some subscribers. They leave out
// the failures in the events' own rows, which can lie outside of a checkpoint.
func (r *roster) cohorts(ctx context.Context, members []*member) (all []cohort, err error) {
	err = r.readCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	unpublished := cohort{state: Unpublished, first: math.MinInt64}
	always := cohort{state: All, first: math.MinInt64}
	for _, m := range members {
		switch {
		case !m.Registered:
		case m.Since.InfinityModifier == pgtype.NegativeInfinity, m.GroupName != "" && m.checkpoint != nil:
			always.names = append(always.names, m.Name)
		case m.Since.InfinityModifier == pgtype.Finite:
			first, err := r.firstSince(ctx, m.Since)
			if err != nil {
				return nil, err
			}
			all = append(all, cohort{[]string{m.Name}, All, first})
			fallthrough
		default:
			unpublished.names = append(unpublished.names, m.Name)
		}
	}
	return slices.DeleteFunc(append(all, unpublished, always), func(c cohort) bool { return len(c.names) == 0 }), nil
}

// firstSince returns an id a little below the events that were published since a time. No index has
// published_at, so it bisects the ids. An old event that was published late can lie below the
// result.
func (r *roster) firstSince(ctx context.Context, at pgtype.Timestamptz) (int64, error) {
	const margin = 1000
	ids, err := r.q.EventIDRange(ctx)
	low := ids.FirstID
	high := ids.LastID
	for err == nil && high/2-low/2 > margin/2 {
		var before bool
		middle := low/2 + high/2
		before, err = r.q.PublishedBefore(ctx, eventsdb.PublishedBeforeParams{ID: middle, At: at})
		if before {
			low = middle
		} else {
			high = middle
		}
	}
	return max(low, math.MinInt64+margin) - margin, err
}

// blocksAtOnce is how many blocks of bits one statement reads for each subscriber.
const blocksAtOnce = 512

// unread finds the events without the bit of some subscriber of a cohort.
func (r *roster) unread(f Filter, c cohort) source {
	f.State = c.state
	return source(func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error) {
		ranges := r.searched(c, s.newest)
		for !s.empty() {
			next, err := r.look(ctx, Filter{State: c.state}, s.within(ranges), 1)
			if err != nil || next.Looked == 0 {
				return ids, nowhere, err
			}
			window, end := s.window(next.LastID)
			marks, err := r.q.CommonMarks(ctx, eventsdb.CommonMarksParams{Subscribers: c.names, FirstBlock: window.first >> blockBits, LastBlock: window.last >> blockBits})
			if err != nil {
				return nil, nowhere, err
			}
			blocks := make(map[int64]bitmap, len(marks))
			for _, m := range marks {
				blocks[m.Block] = m.Bits.Bytes
			}
			var unmarked []span
			for _, part := range window.within(ranges) {
				unmarked = append(unmarked, part.without(blocks)...)
			}
			found, err := r.look(ctx, f, unmarked, most)
			ids = append(ids, found.Ids...)
			most = most - found.Looked
			if err != nil || most == 0 {
				return ids, s.past(found.LastID), err
			}
			s = s.past(end)
		}
		return ids, nowhere, nil
	}).from(c.first)
}

// window returns the next blocks of a span from an id on, and the id that is read last in them.
func (s span) window(id int64) (window span, end int64) {
	const width = blocksAtOnce << blockBits
	if s.newest {
		s.first = max(s.first, id&^(width-1))
		s.last = id
		return s, s.first
	}
	s.first = id
	s.last = min(s.last, id|(width-1))
	return s, s.last
}

// without returns the parts of a span whose bits are not set, in the order of reading.
func (s span) without(blocks map[int64]bitmap) (parts []span) {
	add := func(first, last int64) {
		part := (span{max(first, s.first), min(last, s.last), s.newest})
		n := len(parts)
		switch {
		case part.empty():
		case n > 0 && parts[n-1].last+1 == part.first:
			parts[n-1].last = part.last
		default:
			parts = append(parts, part)
		}
	}
	for block := s.first >> blockBits; block <= s.last>>blockBits; block++ {
		base := block << blockBits
		bits := blocks[block]
		if bits == nil {
			add(base, base+(1<<blockBits-1))
		}
		for i, eight := range bits {
			for j := 0; eight != 0xff && j < 8; j++ {
				if id := base + int64(8*i+j); !bits.has(id) {
					add(id, id)
				}
			}
		}
	}
	return inOrder(s, parts)
}
