package states

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Span is an inclusive range of event ids, and the direction in which it is scanned.
type Span struct {
	first, last int64
	descending  bool
}

var (
	allIDs = Span{first: math.MinInt64, last: math.MaxInt64}
	noIDs  = Span{first: 1}
)

func (s Span) empty() bool { return s.first > s.last }

func (s Span) contains(id int64) bool { return s.first <= id && id <= s.last }

// after returns the part of s that follows id in scan order.
func (s Span) after(id int64) Span {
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

// InScanOrder puts a slice that is sorted in ascending order into the scan order of s, by reversing
// it in place if s is descending.
func InScanOrder[T any](s Span, ascending []T) []T {
	if s.descending {
		slices.Reverse(ascending)
	}
	return ascending
}

// Source finds candidate events for a list or a count, through an index. It examines at most
// limit events in s, and returns the candidates' ids and the unscanned rest of s.
//
// A candidate need not be in the requested state. The caller checks that with [Derived].
type Source func(ctx context.Context, s Span, limit int64) (ids []int64, rest Span, err error)

// scanRows examines up to limit rows of events.outbox in spans, and returns the ids of those whose
// columns match f. The spans must be in scan order.
func (r *Roster) scanRows(ctx context.Context, f Filter, spans []Span, limit int64) (eventsdb.LookOldestRow, error) {
	if len(spans) == 0 {
		return eventsdb.LookOldestRow{}, nil
	}
	p := f.scanParams(limit)
	for _, s := range spans {
		p.FirstIds = append(p.FirstIds, s.first)
		p.LastIds = append(p.LastIds, s.last)
	}
	if spans[0].descending {
		found, err := r.Queries.LookNewest(ctx, eventsdb.LookNewestParams(p))
		return eventsdb.LookOldestRow(found), err
	}
	return r.Queries.LookOldest(ctx, p)
}

// RowSource finds the events whose row in events.outbox matches f and has the given state: [All],
// [Published], [Unpublished] or [Dead].
func (r *Roster) RowSource(f Filter, state State) Source {
	f.State = state
	return func(ctx context.Context, s Span, limit int64) ([]int64, Span, error) {
		found, err := r.scanRows(ctx, f, []Span{s}, limit)
		if found.Looked < limit {
			return found.Ids, noIDs, err
		}
		return found.Ids, s.after(found.LastID), err
	}
}

// listSource finds the events among ids that match f, ignoring f.State.
func (r *Roster) listSource(f Filter, ids []int64) Source {
	f.State = All
	ids = SortedUnique(ids)
	return func(ctx context.Context, s Span, limit int64) ([]int64, Span, error) {
		next, rest := s.take(ids, limit)
		var spans []Span
		for _, id := range next {
			spans = append(spans, Span{id, id, s.descending})
		}
		found, err := r.scanRows(ctx, f, spans, limit)
		return found.Ids, rest, err
	}
}

// take returns the first limit ids that lie in s, in scan order, and the rest of s. ids must be
// sorted in ascending order.
func (s Span) take(ids []int64, limit int64) ([]int64, Span) {
	ids = InScanOrder(s, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return !s.contains(id) }))
	if int64(len(ids)) < limit {
		return ids, noIDs
	}
	return ids[:limit], s.after(ids[limit-1])
}

// owedSource finds the events that have a matching row in events.outbox_owed, the table of each
// subscriber's retries, dead letters and replays.
func (r *Roster) owedSource(f Filter) Source {
	if f.State == Pending || f.State == Held {
		f.State = Waiting
	}
	return func(ctx context.Context, s Span, limit int64) (ids []int64, rest Span, err error) {
		common := f.scanParams(limit)
		p := eventsdb.MatchOwedParams{
			Newest:        s.descending,
			FirstID:       s.first,
			UpTo:          s.last,
			State:         common.State,
			Unwanted:      roster.Unwanted,
			SkipStopped:   f.SkipWithdrawn,
			AggregateType: common.AggregateType,
			AggregateID:   common.AggregateID,
			ErrorContains: common.ErrorContains,
			EventType:     common.EventType,
			OlderThanUs:   common.OlderThanUs,
			NewerThanUs:   common.NewerThanUs,
			PageSize:      limit,
			Subscriber:    pgvalue.TextOrNil(f.Subscriber),
		}
		if f.State == InReplay {
			p.State = string(InReplay)
		}
		ids, err = r.Queries.MatchOwed(ctx, p)
		ids, rest = s.take(SortedUnique(ids), limit)
		return ids, rest, err
	}
}

// startingAt returns a source that skips all ids below id.
func (find Source) startingAt(id int64) Source {
	return func(ctx context.Context, s Span, limit int64) ([]int64, Span, error) {
		s.first = max(s.first, id)
		return find(ctx, s, limit)
	}
}

// markScan describes a scan for the events that some subscribers have not marked as processed in
// events.outbox_mark.
//
// The id of a rolled-back insert is never marked, so every scan has to look it up in the index.
// Subscribers share a scan so that such an id costs one lookup in total, instead of one each.
type markScan struct {
	subscribers []string
	state       State // which rows to scan: Unpublished or All
	firstID     int64 // the lowest id to scan
}

// planMarkScans returns scans that together find the unmarked events of members. A scan covers only
// its subscribers' checkpoints: the id ranges that can still contain unprocessed events. Failures
// stored in events.outbox can lie outside those ranges, so the scans can miss them.
func (r *Roster) planMarkScans(ctx context.Context, members []*Member) (scans []markScan, err error) {
	if err := r.readCheckpoints(ctx); err != nil {
		return nil, err
	}

	search := timeSearch{queries: r.Queries}
	unpublished := markScan{state: Unpublished, firstID: math.MinInt64}
	anyState := markScan{state: All, firstID: math.MinInt64}
	for _, m := range members {
		needsWholeHistory := m.Since.InfinityModifier == pgtype.NegativeInfinity
		// The checkpoints of row readers ignore published events.
		checkpointCoversPublished := !m.IsRowReader() && m.checkpoint != nil
		switch {
		case !m.Registered:
		case needsWholeHistory, checkpointCoversPublished:
			anyState.subscribers = append(anyState.subscribers, m.Name)
		case m.Since.InfinityModifier == pgtype.Finite:
			// This subscriber needs the events published since m.Since, besides the unpublished
			// ones.
			first, err := search.firstIDPublishedSince(ctx, m.Since.Time)
			if err != nil {
				return nil, err
			}
			scans = r.addBackfill(scans, m, first)
			fallthrough
		default:
			unpublished.subscribers = append(unpublished.subscribers, m.Name)
		}
	}
	scans = append(scans, unpublished, anyState)
	return slices.DeleteFunc(scans, func(scan markScan) bool { return len(scan.subscribers) == 0 }), nil
}

// addBackfill adds m to the scan of the subscribers that need the same ids, such as those that one
// deploy has added, or else to a new scan.
func (r *Roster) addBackfill(scans []markScan, m *Member, firstID int64) []markScan {
	for i, scan := range scans {
		other := r.Member(scan.subscribers[0])
		if slices.Equal(other.checkpoint, m.checkpoint) && scan.firstID == firstID {
			scans[i].subscribers = append(scan.subscribers, m.Name)
			return scans
		}
	}
	return append(scans, markScan{[]string{m.Name}, All, firstID})
}

// blocksPerQuery is how many rows of events.outbox_mark one statement reads per subscriber.
const blocksPerQuery = 512

// unmarkedSource finds the events that at least one of the scan's subscribers has not marked.
func (r *Roster) unmarkedSource(f Filter, scan markScan) Source {
	f.State = scan.state
	return Source(func(ctx context.Context, s Span, limit int64) (ids []int64, rest Span, err error) {
		rest, err = r.walkUnmarked(ctx, scan, s, limit, func(spans []Span, limit int64) (eventsdb.CountRowsRow, error) {
			found, err := r.scanRows(ctx, f, spans, limit)
			ids = append(ids, found.Ids...)
			return eventsdb.CountRowsRow{Looked: found.Looked, LastID: found.LastID}, err
		})
		return ids, rest, err
	}).startingAt(scan.firstID)
}

// walkUnmarked passes the parts of s that lack a mark of one of the scan's subscribers to examine,
// until that has looked at limit events. It returns the rest of s.
func (r *Roster) walkUnmarked(
	ctx context.Context, scan markScan, s Span, limit int64,
	examine func(spans []Span, limit int64) (eventsdb.CountRowsRow, error),
) (rest Span, err error) {
	ranges := r.checkpointRanges(scan, s.descending)
	for !s.empty() {
		// Skip ahead to the next existing event, and load the marks from there on.
		next, err := r.firstRow(ctx, scan.state, s.intersect(ranges))
		if err != nil || next.Looked == 0 {
			return noIDs, err
		}
		window, end := s.window(next.LastID)
		parts := window.intersect(ranges)
		marks, err := r.Queries.CommonMarks(ctx, marksIn(parts, scan.subscribers))
		if err != nil {
			return noIDs, err
		}
		blocks := make(map[int64]bitmap, len(marks))
		for _, m := range marks {
			blocks[m.Block] = m.Bits.Bytes
		}

		// Read only the rows whose mark is missing.
		var unmarked []Span
		for _, part := range parts {
			unmarked = append(unmarked, part.unmarked(blocks)...)
		}
		found, err := examine(unmarked, limit)
		limit -= found.Looked
		if err != nil || limit == 0 {
			return s.after(found.LastID), err
		}
		s = s.after(end)
	}
	return noIDs, nil
}

// marksIn requests only the blocks of parts, which must be in scan order. Between two of them can
// lie the blocks of all events that were delivered after a stuck one.
func marksIn(parts []Span, subscribers []string) eventsdb.CommonMarksParams {
	p := eventsdb.CommonMarksParams{Subscribers: subscribers}
	for _, part := range InScanOrder(parts[0], slices.Clone(parts)) {
		if n := len(p.LastBlocks); n > 0 && part.first>>idrange.BlockBits <= p.LastBlocks[n-1]+1 {
			p.LastBlocks[n-1] = part.last >> idrange.BlockBits
			continue
		}
		p.FirstBlocks = append(p.FirstBlocks, part.first>>idrange.BlockBits)
		p.LastBlocks = append(p.LastBlocks, part.last>>idrange.BlockBits)
	}
	return p
}

// firstRow finds the first event in spans, which must be in scan order.
func (r *Roster) firstRow(ctx context.Context, state State, spans []Span) (eventsdb.CountRowsRow, error) {
	if len(spans) == 0 || !spans[0].descending {
		return r.countRows(ctx, state, spans, 1)
	}
	found, err := r.scanRows(ctx, Filter{State: state}, spans, 1)
	return eventsdb.CountRowsRow{Looked: found.Looked, LastID: found.LastID}, err
}

// window returns the part of s that starts at id and whose marks one query can load. end is the
// window's last id in scan order.
func (s Span) window(id int64) (window Span, end int64) {
	const width = blocksPerQuery << idrange.BlockBits
	if s.descending {
		s.first = max(s.first, id&^(width-1))
		s.last = id
		return s, s.first
	}
	s.first = id
	s.last = min(s.last, id|(width-1))
	return s, s.last
}

// unmarked returns the parts of s whose bits are not set in blocks, in scan order.
func (s Span) unmarked(blocks map[int64]bitmap) (parts []Span) {
	// add clips a range to s and appends it, merging it with an adjacent predecessor.
	add := func(first, last int64) {
		part := Span{max(first, s.first), min(last, s.last), s.descending}
		n := len(parts)
		switch {
		case part.empty():
		case n > 0 && parts[n-1].last+1 == part.first:
			parts[n-1].last = part.last
		default:
			parts = append(parts, part)
		}
	}

	for block := s.first >> idrange.BlockBits; block <= s.last>>idrange.BlockBits; block++ {
		base := block << idrange.BlockBits
		bits := blocks[block]
		if bits == nil {
			add(base, base+(idrange.BlockSize-1))
		}
		for i, octet := range bits {
			for j := 0; octet != 0xff && j < 8; j++ {
				if id := base + int64(8*i+j); !bits.isSet(id) {
					add(id, id)
				}
			}
		}
	}
	return InScanOrder(s, parts)
}

// SortedUnique returns a sorted copy of ids without duplicates.
func SortedUnique(ids []int64) []int64 { return slices.Compact(slices.Sorted(slices.Values(ids))) }

// readCheckpoints loads the checkpoint of each subscriber. A checkpoint lists the id ranges that
// can still contain events which the subscriber has not processed.
//
// Scans for such events skip all other ids. Without checkpoints they would cover the whole history,
// and each id of a rolled-back transaction would cost an index lookup.
func (r *Roster) readCheckpoints(ctx context.Context) error {
	rows, err := r.Queries.CheckpointRanges(ctx)
	if err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}

	ranges := make(map[string][]Span)
	for _, row := range rows {
		ranges[row.Name] = append(ranges[row.Name], Span{first: row.FirstID, last: row.LastID})
	}
	for _, m := range r.Members {
		m.checkpoint = ranges[m.Name]
	}
	return nil
}

// checkpointRanges returns the union of the checkpoints of the scan's subscribers, in scan order.
// It returns all ids if one of the subscribers has no usable checkpoint.
func (r *Roster) checkpointRanges(scan markScan, descending bool) []Span {
	var all []Span
	for _, name := range scan.subscribers {
		m := r.Member(name)
		if m.checkpoint == nil {
			return []Span{allIDs}
		}
		all = append(all, m.checkpoint...)
	}

	slices.SortFunc(all, func(a, b Span) int { return cmp.Compare(a.first, b.first) })
	var merged []Span
	for _, s := range all {
		last := len(merged) - 1
		if last >= 0 && s.first <= merged[last].last {
			merged[last].last = max(merged[last].last, s.last)
			continue
		}
		merged = append(merged, s)
	}
	return InScanOrder(Span{descending: descending}, merged)
}

// intersect returns the parts of s that lie inside ranges.
func (s Span) intersect(ranges []Span) (parts []Span) {
	for _, r := range ranges {
		part := Span{max(s.first, r.first), min(s.last, r.last), s.descending}
		if !part.empty() {
			parts = append(parts, part)
		}
	}
	return parts
}
