package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin/internal/pgvalue"
	"github.com/outbox/outbox/db/eventsdb"
)

// span is an inclusive range of event ids, and the direction in which it is scanned.
type span struct {
	first, last int64
	descending  bool
}

var (
	allIDs = span{first: math.MinInt64, last: math.MaxInt64}
	noIDs  = span{first: 1}
)

func (s span) empty() bool { return s.first > s.last }

func (s span) contains(id int64) bool { return s.first <= id && id <= s.last }

// after returns the part of s that follows id in scan order.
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

// inScanOrder puts a slice that is sorted in ascending order into the scan order of s, by reversing
// it in place if s is descending.
func inScanOrder[T any](s span, ascending []T) []T {
	if s.descending {
		slices.Reverse(ascending)
	}
	return ascending
}

// idSource finds candidate events for a list or a count, through an index. It examines at most
// limit events in s, and returns the candidates' ids and the unscanned rest of s.
//
// A candidate need not be in the requested state. The caller checks that with [eventState].
type idSource func(ctx context.Context, s span, limit int64) (ids []int64, rest span, err error)

// scanRows examines up to limit rows of events.outbox in spans, and returns the ids of those whose
// columns match f. The spans must be in scan order.
func (r *roster) scanRows(ctx context.Context, f statesFilter, spans []span, limit int64) (eventsdb.LookOldestRow, error) {
	if len(spans) == 0 {
		return eventsdb.LookOldestRow{}, nil
	}
	p := f.scanParams(limit)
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

// rowSource finds the events whose row in events.outbox matches f and has the given state: [statesAll],
// [statesPublished], [statesUnpublished] or [statesDead].
func (r *roster) rowSource(f statesFilter, state statesState) idSource {
	f.State = state
	return func(ctx context.Context, s span, limit int64) ([]int64, span, error) {
		found, err := r.scanRows(ctx, f, []span{s}, limit)
		if found.Looked < limit {
			return found.Ids, noIDs, err
		}
		return found.Ids, s.after(found.LastID), err
	}
}

// listSource finds the events among ids that match f, ignoring f.State.
func (r *roster) listSource(f statesFilter, ids []int64) idSource {
	f.State = statesAll
	ids = sortedUnique(ids)
	return func(ctx context.Context, s span, limit int64) ([]int64, span, error) {
		next, rest := s.take(ids, limit)
		var spans []span
		for _, id := range next {
			spans = append(spans, span{id, id, s.descending})
		}
		found, err := r.scanRows(ctx, f, spans, limit)
		return found.Ids, rest, err
	}
}

// take returns the first limit ids that lie in s, in scan order, and the rest of s. ids must be
// sorted in ascending order.
func (s span) take(ids []int64, limit int64) ([]int64, span) {
	ids = inScanOrder(s, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return !s.contains(id) }))
	if int64(len(ids)) < limit {
		return ids, noIDs
	}
	return ids[:limit], s.after(ids[limit-1])
}

// owedSource finds the events that have a matching row in events.outbox_owed, the table of each
// subscriber's retries, dead letters and replays.
func (r *roster) owedSource(f statesFilter) idSource {
	if f.State == statesPending || f.State == statesHeld {
		f.State = statesWaiting
	}
	return func(ctx context.Context, s span, limit int64) (ids []int64, rest span, err error) {
		common := f.scanParams(limit)
		p := eventsdb.MatchOwedOldestParams{
			FirstID:       s.first,
			UpTo:          s.last,
			State:         common.State,
			AggregateType: common.AggregateType,
			AggregateID:   common.AggregateID,
			ErrorContains: common.ErrorContains,
			EventType:     common.EventType,
			OlderThanUs:   common.OlderThanUs,
			NewerThanUs:   common.NewerThanUs,
			PageSize:      limit,
			Subscriber:    pgvalue.TextOrNil(f.Subscriber),
		}
		if s.descending {
			ids, err = r.q.MatchOwedNewest(ctx, eventsdb.MatchOwedNewestParams(p))
		} else {
			ids, err = r.q.MatchOwedOldest(ctx, p)
		}
		ids, rest = s.take(sortedUnique(ids), limit)
		return ids, rest, err
	}
}

// startingAt returns a source that skips all ids below id.
func (find idSource) startingAt(id int64) idSource {
	return func(ctx context.Context, s span, limit int64) ([]int64, span, error) {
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
	state       statesState // which rows to scan: Unpublished or All
	firstID     int64       // the lowest id to scan
}

// planMarkScans returns scans that together find the unmarked events of members. A scan covers only
// its subscribers' checkpoints: the id ranges that can still contain unprocessed events. Failures
// stored in events.outbox can lie outside those ranges, so the scans can miss them.
func (r *roster) planMarkScans(ctx context.Context, members []*member) (scans []markScan, err error) {
	if err := r.readCheckpoints(ctx); err != nil {
		return nil, err
	}

	unpublished := markScan{state: statesUnpublished, firstID: math.MinInt64}
	anyState := markScan{state: statesAll, firstID: math.MinInt64}
	for _, m := range members {
		switch {
		case !m.Registered:
		case m.Since.InfinityModifier == pgtype.NegativeInfinity, m.GroupName != "" && m.checkpoint != nil:
			anyState.subscribers = append(anyState.subscribers, m.Name)
		case m.Since.InfinityModifier == pgtype.Finite:
			// This subscriber needs the events published since m.Since, besides the unpublished
			// ones.
			first, err := r.firstIDPublishedSince(ctx, m.Since)
			if err != nil {
				return nil, err
			}
			scans = append(scans, markScan{[]string{m.Name}, statesAll, first})
			fallthrough
		default:
			unpublished.subscribers = append(unpublished.subscribers, m.Name)
		}
	}
	scans = append(scans, unpublished, anyState)
	return slices.DeleteFunc(scans, func(scan markScan) bool { return len(scan.subscribers) == 0 }), nil
}

// firstIDPublishedSince estimates the lowest id that was published at or after the given time, and
// subtracts a safety margin. published_at has no index, so it runs a binary search over the ids. An
// old event that was published late can lie below the result.
func (r *roster) firstIDPublishedSince(ctx context.Context, at pgtype.Timestamptz) (int64, error) {
	const margin = 1000
	ids, err := r.q.EventIDRange(ctx)
	low := ids.FirstID
	high := ids.LastID
	// Halving each id first avoids an overflow.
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

// blocksPerQuery is how many rows of events.outbox_mark one statement reads per subscriber.
const blocksPerQuery = 512

// unmarkedSource finds the events that at least one of the scan's subscribers has not marked.
func (r *roster) unmarkedSource(f statesFilter, scan markScan) idSource {
	f.State = scan.state
	return idSource(func(ctx context.Context, s span, limit int64) (ids []int64, rest span, err error) {
		ranges := r.checkpointRanges(scan, s.descending)
		for !s.empty() {
			// Skip ahead to the next existing event, and load the marks from there on.
			next, err := r.scanRows(ctx, statesFilter{State: scan.state}, s.intersect(ranges), 1)
			if err != nil || next.Looked == 0 {
				return ids, noIDs, err
			}
			window, end := s.window(next.LastID)
			marks, err := r.q.CommonMarks(ctx, eventsdb.CommonMarksParams{
				Subscribers: scan.subscribers,
				FirstBlock:  window.first >> blockBits,
				LastBlock:   window.last >> blockBits,
			})
			if err != nil {
				return nil, noIDs, err
			}
			blocks := make(map[int64]bitmap, len(marks))
			for _, m := range marks {
				blocks[m.Block] = m.Bits.Bytes
			}

			// Read only the rows whose mark is missing.
			var unmarked []span
			for _, part := range window.intersect(ranges) {
				unmarked = append(unmarked, part.unmarked(blocks)...)
			}
			found, err := r.scanRows(ctx, f, unmarked, limit)
			ids = append(ids, found.Ids...)
			limit -= found.Looked
			if err != nil || limit == 0 {
				return ids, s.after(found.LastID), err
			}
			s = s.after(end)
		}
		return ids, noIDs, nil
	}).startingAt(scan.firstID)
}

// window returns the part of s that starts at id and whose marks one query can load. end is the
// window's last id in scan order.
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

// unmarked returns the parts of s whose bits are not set in blocks, in scan order.
func (s span) unmarked(blocks map[int64]bitmap) (parts []span) {
	// add clips a range to s and appends it, merging it with an adjacent predecessor.
	add := func(first, last int64) {
		part := span{max(first, s.first), min(last, s.last), s.descending}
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

// sortedUnique returns a sorted copy of ids without duplicates.
func sortedUnique(ids []int64) []int64 { return slices.Compact(slices.Sorted(slices.Values(ids))) }

// checkpointsVersion is the first schema version that has checkpoints.
const checkpointsVersion = 21

// readCheckpoints loads the checkpoint of each subscriber. A checkpoint lists the id ranges that
// can still contain events which the subscriber has not processed.
//
// Scans for such events skip all other ids. Without checkpoints they would cover the whole history,
// and each id of a rolled-back transaction would cost an index lookup.
func (r *roster) readCheckpoints(ctx context.Context) error {
	version, err := r.q.SchemaVersion(ctx)
	if err != nil || version < checkpointsVersion {
		return err
	}
	rows, err := r.q.CheckpointRanges(ctx)
	if err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}

	ranges := make(map[string][]span)
	for _, row := range rows {
		ranges[row.Name] = append(ranges[row.Name], span{first: row.FirstID, last: row.LastID})
	}
	for _, m := range r.members {
		m.checkpoint = ranges[m.Name]
	}
	return nil
}

// checkpointRanges returns the union of the checkpoints of the scan's subscribers, in scan order.
// It returns all ids if one of the subscribers has no usable checkpoint.
func (r *roster) checkpointRanges(scan markScan, descending bool) []span {
	var all []span
	for _, name := range scan.subscribers {
		m := r.member(name)
		if m.checkpoint == nil || m.isFormer() {
			return []span{allIDs}
		}
		all = append(all, m.checkpoint...)
	}

	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	var merged []span
	for _, s := range all {
		last := len(merged) - 1
		if last >= 0 && s.first <= merged[last].last {
			merged[last].last = max(merged[last].last, s.last)
			continue
		}
		merged = append(merged, s)
	}
	return inScanOrder(span{descending: descending}, merged)
}

// intersect returns the parts of s that lie inside ranges.
func (s span) intersect(ranges []span) (parts []span) {
	for _, r := range ranges {
		part := span{max(s.first, r.first), min(s.last, r.last), s.descending}
		if !part.empty() {
			parts = append(parts, part)
		}
	}
	return parts
}
