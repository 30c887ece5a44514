package admin

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
)

// firstScanSize is how many events the first step of a scan examines. Each further step doubles the
// number, up to a cap.
const firstScanSize = 250

// scanPage calls visit for one page of the events that match f, in page order. It returns the value
// for [Listing].Next.
//
// No index contains an event's state, so a scan has two stages. First, several sources (see
// [idSource]) find candidate ids through indexes, each examining at most scanLimit events. Then the
// state of each candidate is derived and tested against f.
func (r *roster) scanPage(ctx context.Context, f statesFilter, p statesPage, scanLimit int64, visit func(statesEvent)) (next *int64, err error) {
	return r.scanPageWith(ctx, r.matching, f, p, scanLimit, visit)
}

// matcher returns the events among ids that match f, in ascending id order.
type matcher func(ctx context.Context, f statesFilter, ids []int64) ([]statesEvent, error)

// scanPageWith is like [roster.scanPage], but tests the candidates with match.
func (r *roster) scanPageWith(
	ctx context.Context, match matcher, f statesFilter, p statesPage, scanLimit int64, visit func(statesEvent),
) (next *int64, err error) {
	sources, err := r.perAggregateType(ctx, f, r.sources)
	if err != nil {
		return nil, err
	}

	s := p.span()
	m := newMerger(sources, s, scanLimit)
	left := p.Limit
	for step := int64(firstScanSize); !m.done(); step = min(2*step, 4*readBatchSize) {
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
			left--
			next = new(e.ID)
		}
	}
	return m.position(), nil
}

// matching is the default [matcher]. It derives the full state of each event.
func (r *roster) matching(ctx context.Context, f statesFilter, ids []int64) (found []statesEvent, err error) {
	err = r.forEachState(ctx, ids, false, func(s *eventState) {
		if e, matches := f.apply(s); matches {
			found = append(found, e)
		}
	})
	return found, err
}

// perAggregateType returns sourcesOf(f). If f has an aggregate id but no aggregate type, it
// combines the sources of each type that uses the id, because no index starts with aggregate_id.
func (r *roster) perAggregateType(
	ctx context.Context, f statesFilter, sourcesOf func(context.Context, statesFilter) ([]idSource, error),
) ([]idSource, error) {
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

// merger scans the same span with several sources, which advance at different speeds. It releases
// an id only after every source has passed it, so that a page never skips an event.
type merger struct {
	sources   []idSource
	remaining []span  // per source, the span that it has yet to scan
	budgets   []int64 // per source, how many more events it may examine
	unscanned span    // the span that at least one source has yet to scan
	buffered  []int64 // ids that faster sources have found inside unscanned
}

// newMerger returns a merger that scans s, and lets each source examine at most limit events.
func newMerger(sources []idSource, s span, limit int64) *merger {
	return &merger{
		sources:   sources,
		remaining: slices.Repeat([]span{s}, len(sources)),
		budgets:   slices.Repeat([]int64{limit}, len(sources)),
		unscanned: s,
	}
}

// position returns the [statesPage].After value at which the scan resumes, or nil if it is complete.
func (m *merger) position() *int64 {
	switch {
	case m.unscanned.empty():
		return nil
	case m.unscanned.descending:
		return new(m.unscanned.last + 1)
	}
	return new(m.unscanned.first - 1)
}

// done reports whether the scan is complete, or its slowest source has used up its budget.
func (m *merger) done() bool {
	for i, s := range m.remaining {
		if m.budgets[i] == 0 && !s.empty() && !m.unscanned.startsBefore(s) {
			return true
		}
	}
	return m.unscanned.empty()
}

// next advances the slowest sources by up to limit events each. It returns the ids that all sources
// have now passed, unsorted and possibly with duplicates.
func (m *merger) next(ctx context.Context, limit int64) (ids []int64, err error) {
	slowest := noIDs
	for i, find := range m.sources {
		if s := m.remaining[i]; !s.empty() && !m.unscanned.startsBefore(s) {
			step := min(limit, m.budgets[i])
			m.budgets[i] -= step
			ids, m.remaining[i], err = find(ctx, s, step)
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
		// The slowest source may stop at a minimum id. The other sources still have to scan the ids
		// below it.
		m.unscanned.first = math.MinInt64
	}
	ids = slices.DeleteFunc(slices.Clone(m.buffered), m.unscanned.contains)
	m.buffered = slices.DeleteFunc(m.buffered, func(id int64) bool { return !m.unscanned.contains(id) })
	return ids, nil
}

// startsBefore reports whether s starts earlier than other, in scan order.
func (s span) startsBefore(other span) bool {
	return s.descending && s.last > other.last || !s.descending && s.first < other.first
}

// sources returns the sources that together find every event that can match f.
func (r *roster) sources(ctx context.Context, f statesFilter) ([]idSource, error) {
	switch {
	case f.State == statesPublished:
		return []idSource{r.rowSource(f, statesPublished)}, nil
	case f.State == statesAll && f.Subscriber == "" && f.ErrorContains == "":
		return []idSource{r.rowSource(f, statesAll)}, nil
	case f.State == statesAll && f.Subscriber == "":
		return []idSource{r.owedSource(f), r.rowSource(f, statesAll)}, nil
	case f.State == statesDead:
		return []idSource{r.owedSource(f), r.rowSource(f, statesDead)}, nil
	case f.State == statesRetrying:
		ids, err := r.q.RowsInRetry(ctx, statesLimit)
		if len(ids) == statesLimit {
			// Too many events are retrying to list their ids, so scan all unpublished events.
			return []idSource{r.owedSource(f), r.rowSource(f, statesUnpublished)}, err
		}
		return []idSource{r.owedSource(f), r.listSource(f, ids)}, err
	}

	members := r.membersWhere(func(m *member) bool { return f.Subscriber == "" || m.Name == f.Subscriber })
	if f.State == statesHeld && !r.hasRowInRetry {
		// No event is retrying in events.outbox, so only failures in events.outbox_owed can block
		// events. Starting from those rows avoids scanning the whole backlog of a group that is
		// down.
		ids, complete, err := r.idsFromOwed(ctx, members, true, statesLimit)
		if err != nil || complete {
			return []idSource{r.listSource(f, ids)}, err
		}
	}

	onward, err := r.onwardSource(ctx, f, members)
	if err != nil {
		return nil, err
	}
	sources := []idSource{r.owedSource(f), onward}
	if f.Subscriber == "" {
		sources = append(sources, r.rowSource(f, statesUnpublished))
		members = slices.DeleteFunc(members, (*member).isFormer)
	} else if slices.ContainsFunc(members, (*member).usesEventRow) {
		retrying, err := r.q.RowsInRetry(ctx, statesLimit)
		if err != nil {
			return nil, err
		}
		sources = append(sources, r.rowSource(f, statesDead), r.listSource(f, retrying))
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
func (r *roster) onwardSource(ctx context.Context, f statesFilter, members []*member) (idSource, error) {
	ids, complete, err := r.idsFromOwed(ctx, members, false, statesLimit)
	if err != nil || complete {
		return r.listSource(f, ids), err
	}

	for _, state := range []statesState{statesWaiting, statesRetrying} {
		first, _, err := r.owedSource(statesFilter{State: state, Subscriber: f.Subscriber})(ctx, allIDs, 1)
		if err != nil {
			return nil, err
		}
		ids = append(ids, first...)
	}
	return r.rowSource(f, statesAll).startingAt(slices.Min(ids)), nil
}

// idsFromOwed returns the events that have an onward row (see [roster.onwardSource]) for one of
// members, and the later events of their aggregates. If fromFailed is set, it starts from the
// retrying deliveries in events.outbox_owed instead. complete is false if a subscriber has more
// than limit such events.
func (r *roster) idsFromOwed(
	ctx context.Context, members []*member, fromFailed bool, limit int64,
) (ids []int64, complete bool, err error) {
	for _, m := range members {
		if !m.Owed || !fromFailed && !m.Onward {
			continue
		}
		more, err := r.q.Followers(ctx, eventsdb.FollowersParams{
			Subscriber: m.Name,
			Failed:     fromFailed,
			Most:       limit + 1,
		})
		ids = append(ids, more...)
		if err != nil || int64(len(more)) > limit {
			return ids, false, err
		}
	}
	return ids, true, nil
}

// scanParts is a faster [roster.scanPage] for [Count] and [Find], which only need to know which
// deliveries match. The events passed to visit may have only ID and LackedBy set.
func (r *roster) scanParts(ctx context.Context, f statesFilter, p statesPage, scanLimit int64, visit func(statesEvent)) (next *int64, err error) {
	if f.State == statesDead || f.State == statesRetrying {
		return r.scanPageWith(ctx, r.matchingFailures, f, p, scanLimit, visit)
	}
	return r.scanPage(ctx, f, p, scanLimit, visit)
}

// matchingFailures is a [matcher] for the states [statesDead] and [statesRetrying].
//
// A failure is stored either in events.outbox or, for a single subscriber, in events.outbox_owed.
// Only an event with a failure in events.outbox needs its full state derived. For other events, the
// rows in events.outbox_owed are enough. That avoids the slowest queries, which read each
// subscriber's progress and the aggregate's earlier events.
func (r *roster) matchingFailures(ctx context.Context, f statesFilter, ids []int64) ([]statesEvent, error) {
	failedRows, err := r.q.FailedRowsAmong(ctx, ids)
	if err != nil {
		return nil, err
	}
	found, err := r.matching(ctx, f, failedRows)
	if err != nil {
		return nil, err
	}

	owed, err := r.q.OwedOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, row := range owed {
		_, rowFailed := slices.BinarySearch(failedRows, row.OutboxID)
		l := owedDelivery(row)
		otherSubscriber := f.Subscriber != "" && f.Subscriber != l.Subscriber
		if rowFailed || otherSubscriber || l.State != f.State || !f.matchesError(l.LastError) {
			continue
		}

		if len(found) == 0 || found[len(found)-1].ID != row.OutboxID {
			found = append(found, statesEvent{ID: row.OutboxID})
		}
		e := &found[len(found)-1]
		e.LackedBy = append(e.LackedBy, l)
		// Sort the names bytewise, to agree with [roster.matching]. OwedOf sorts them by the
		// database's collation.
		slices.SortFunc(e.LackedBy, func(a, b statesDelivery) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	}

	slices.SortFunc(found, func(a, b statesEvent) int { return cmp.Compare(a.ID, b.ID) })
	return found, nil
}
