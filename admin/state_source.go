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
	descending      bool
}

var (
	allIDs = span{first: math.MinInt64, last: math.MaxInt64}
	noIDs    = span{first: 1}
)

func (s span) empty() bool { return s.first > s.last }

func (s span) contains(id int64) bool { return s.first <= id && id <= s.last }

// after returns the part of a span that is read after an id.
func (s span) after(id int64) span {
	switch {
	case s.descending && id > s.first:
		s.last = min(s.last, id-1)
	case !s.descending && id < s.last:
		s.first = max(s.first, id+1)
	default:
		return noIDs
	}
	return s
}

// inScanOrder puts rising values into the order in which a span is read.
func inScanOrder[T any](s span, ascending []T) []T {
	if s.descending {
		slices.Reverse(ascending)
	}
	return ascending
}

// idSource finds events that are worth a look, by an index. It looks at no more than so many events
// of a span, and returns the rest of the span. Only [standing] says in which state they are.
type idSource func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error)

// scanRows reads spans that are given in the order of reading. The filter applies to the events' rows.
func (r *roster) scanRows(ctx context.Context, f Filter, spans []span, most int64) (eventsdb.LookOldestRow, error) {
	if len(spans) == 0 {
		return eventsdb.LookOldestRow{}, nil
	}
	p := f.scanParams(most)
	for _, s := range spans {
		p.FirstIds = append(p.FirstIds, s.first)
		p.LastIds = append(p.LastIds, s.last)
	}
	if spans[0].descending {
		found, err := r.q.LookNewest(ctx, eventsdb.LookNewestParams(p))
		return eventsdb.LookOldestRow(found), err
	}
	return r.q.LookOldest(ctx, p)
}

// rowSource finds the events whose own row is in a state: all, published, unpublished or dead.
func (r *roster) rowSource(f Filter, state State) idSource {
	f.State = state
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		found, err := r.scanRows(ctx, f, []span{s}, most)
		if found.Looked < most {
			return found.Ids, noIDs, err
		}
		return found.Ids, s.after(found.LastID), err
	}
}

// listSource finds those of some events that match a filter in all but their state.
func (r *roster) listSource(f Filter, ids []int64) idSource {
	f.State = All
	ids = sortedUnique(ids)
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		next, rest := s.take(ids, most)
		var spans []span
		for _, id := range next {
			spans = append(spans, span{id, id, s.descending})
		}
		found, err := r.scanRows(ctx, f, spans, most)
		return found.Ids, rest, err
	}
}

// take returns the first of some rising ids that are read in a span, and the rest of the span.
func (s span) take(ids []int64, most int64) ([]int64, span) {
	ids = inScanOrder(s, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return !s.contains(id) }))
	if int64(len(ids)) < most {
		return ids, noIDs
	}
	return ids[:most], s.after(ids[most-1])
}

// owedSource finds the events with an owed row that matches a filter.
func (r *roster) owedSource(f Filter) idSource {
	if f.State == Pending || f.State == Held {
		f.State = Waiting
	}
	return func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error) {
		common := f.scanParams(most)
		p := eventsdb.MatchOwedOldestParams{
			FirstID: s.first, UpTo: s.last, State: common.State, AggregateType: common.AggregateType, AggregateID: common.AggregateID, ErrorContains: common.ErrorContains,
			EventType: common.EventType, OlderThanUs: common.OlderThanUs, NewerThanUs: common.NewerThanUs, PageSize: most, Subscriber: textOrNil(f.Subscriber),
		}
		if s.descending {
			ids, err = r.q.MatchOwedNewest(ctx, eventsdb.MatchOwedNewestParams(p))
		} else {
			ids, err = r.q.MatchOwedOldest(ctx, p)
		}
		ids, rest = s.take(sortedUnique(ids), most)
		return ids, rest, err
	}
}

// startingAt keeps a source from the ids below one.
func (find idSource) startingAt(id int64) idSource {
	return func(ctx context.Context, s span, most int64) ([]int64, span, error) {
		s.first = max(s.first, id)
		return find(ctx, s, most)
	}
}

// markScan is some subscribers whose unread events are searched together. An id that was rolled back
// has no bit, and so costs one index lookup for all of them.
type markScan struct {
	subscribers []string
	state State // of the rows that they can lack: unpublished or all
	firstID int64 // no lower id is searched
}

// planMarkScans returns searches that together find the unread events of some subscribers. They leave out
// the failures in the events' own rows, which can lie outside of a checkpoint.
func (r *roster) planMarkScans(ctx context.Context, members []*member) (scans []markScan, err error) {
	err = r.readCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	unpublished := markScan{state: Unpublished, firstID: math.MinInt64}
	anyState := markScan{state: All, firstID: math.MinInt64}
	for _, m := range members {
		switch {
		case !m.Registered:
		case m.Since.InfinityModifier == pgtype.NegativeInfinity, m.GroupName != "" && m.checkpoint != nil:
			anyState.subscribers = append(anyState.subscribers, m.Name)
		case m.Since.InfinityModifier == pgtype.Finite:
			first, err := r.firstIDPublishedSince(ctx, m.Since)
			if err != nil {
				return nil, err
			}
			scans = append(scans, markScan{[]string{m.Name}, All, first})
			fallthrough
		default:
			unpublished.subscribers = append(unpublished.subscribers, m.Name)
		}
	}
	return slices.DeleteFunc(append(scans, unpublished, anyState), func(c markScan) bool { return len(c.subscribers) == 0 }), nil
}

// firstIDPublishedSince returns an id a little below the events that were published since a time. No index has
// published_at, so it bisects the ids. An old event that was published late can lie below the
// result.
func (r *roster) firstIDPublishedSince(ctx context.Context, at pgtype.Timestamptz) (int64, error) {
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

// blocksPerQuery is how many blocks of bits one statement reads for each subscriber.
const blocksPerQuery = 512

// unmarkedSource finds the events without the bit of some subscriber of a cohort.
func (r *roster) unmarkedSource(f Filter, scan markScan) idSource {
	f.State = scan.state
	return idSource(func(ctx context.Context, s span, most int64) (ids []int64, rest span, err error) {
		ranges := r.checkpointRanges(scan, s.descending)
		for !s.empty() {
			next, err := r.scanRows(ctx, Filter{State: scan.state}, s.intersect(ranges), 1)
			if err != nil || next.Looked == 0 {
				return ids, noIDs, err
			}
			window, end := s.window(next.LastID)
			marks, err := r.q.CommonMarks(ctx, eventsdb.CommonMarksParams{Subscribers: scan.subscribers, FirstBlock: window.first >> blockBits, LastBlock: window.last >> blockBits})
			if err != nil {
				return nil, noIDs, err
			}
			blocks := make(map[int64]bitmap, len(marks))
			for _, m := range marks {
				blocks[m.Block] = m.Bits.Bytes
			}
			var unmarked []span
			for _, part := range window.intersect(ranges) {
				unmarked = append(unmarked, part.unmarked(blocks)...)
			}
			found, err := r.scanRows(ctx, f, unmarked, most)
			ids = append(ids, found.Ids...)
			most = most - found.Looked
			if err != nil || most == 0 {
				return ids, s.after(found.LastID), err
			}
			s = s.after(end)
		}
		return ids, noIDs, nil
	}).startingAt(scan.firstID)
}

// window returns the next blocks of a span from an id on, and the id that is read last in them.
func (s span) window(id int64) (window span, end int64) {
	const width = blocksPerQuery << blockBits
	if s.descending {
		s.first = max(s.first, id&^(width-1))
		s.last = id
		return s, s.first
	}
	s.first = id
	s.last = min(s.last, id|(width-1))
	return s, s.last
}

// unmarked returns the parts of a span whose bits are not set, in the order of reading.
func (s span) unmarked(blocks map[int64]bitmap) (parts []span) {
	add := func(first, last int64) {
		part := (span{max(first, s.first), min(last, s.last), s.descending})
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
		for i, octet := range bits {
			for j := 0; octet != 0xff && j < 8; j++ {
				if id := base + int64(8*i+j); !bits.isSet(id) {
					add(id, id)
				}
			}
		}
	}
	return inScanOrder(s, parts)
}
