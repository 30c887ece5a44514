package states

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// selection holds the ids whose events a [Counter] counts, and says where it has met the limit.
type selection struct {
	all         []Span // Every event in these spans counts.
	unpublished []Span // Only the unpublished ones count.
	live        []Span // Only those count that are neither published nor dead in events.outbox.

	anyUnpublished bool // It stays false for a named group, which ignores the events' own rows.

	lagging   []*scanProgress // the subscribers with too many unmarked events
	owingMore []*Member       // the subscribers with too many live owed rows
}

// scanProgress describes the unmarked events that a scan has found for one subscriber.
type scanProgress struct {
	*Member
	scanned, unmarked int64     // as in the query CountUnmarked
	first             EventTime // the first unmarked event of any type
	reached           int64     // the last id that was scanned
}

// selectEvents selects the oldest unpublished events, and those that subscribers have not marked.
func (c *Counter) selectEvents(ctx context.Context) error {
	var scans []markScan
	err := batch.Do(ctx, c.selectOldestUnpublished, batch.With(&scans, c.planMarkScans, c.Members))
	if err != nil {
		return err
	}
	alreadySelected := func(scan markScan) bool { return c.skipsDeadRows(scan) && !c.Unstamped.Capped }
	return batch.Each(ctx, slices.DeleteFunc(scans, alreadySelected), c.selectScan)
}

// selectScan selects the events of one scan. A subscriber drops out of the scan when it exceeds the
// limit.
func (c *Counter) selectScan(ctx context.Context, scan markScan) error {
	progress := make(map[string]*scanProgress)
	for _, name := range scan.subscribers {
		progress[name] = &scanProgress{Member: c.Member(name)}
	}

	var scanned int64
	rest := Span{first: scan.firstID, last: allIDs.last}
	for !rest.empty() && len(scan.subscribers) > 0 {
		room := c.limit + 1
		for _, name := range scan.subscribers {
			room = min(room, c.limit+1-progress[name].unmarked)
		}
		var window []Span
		var err error
		rest, err = c.walkUnmarked(ctx, scan, rest, room, func(spans []Span, limit int64) (eventsdb.CountRowsRow, error) {
			found, err := c.countRows(ctx, scan.state, spans, limit)
			window = append(window, spansUpTo(found, spans)...)
			scanned += found.Looked
			return found, err
		})
		if err != nil || len(window) == 0 {
			return err
		}

		switch {
		case c.skipsDeadRows(scan):
			c.selection.live = append(c.selection.live, window...)
		case scan.state == Unpublished:
			c.selection.unpublished = append(c.selection.unpublished, window...)
		default:
			c.selection.all = append(c.selection.all, window...)
		}
		if scanned <= c.limit {
			return nil
		}
		scan.subscribers, err = c.withinLimit(ctx, scan, window, progress)
		if err != nil {
			return err
		}
	}
	return nil
}

// skipsDeadRows reports whether the dead letters in events.outbox are dead for the whole scan.
func (c *Counter) skipsDeadRows(scan markScan) bool {
	ignoresEventRow := func(name string) bool { return !c.Member(name).usesEventRow() }
	return scan.state == Unpublished && !slices.ContainsFunc(scan.subscribers, ignoresEventRow)
}

// withinLimit adds a window to the progress of the scan's subscribers, and returns those that have
// not exceeded the limit.
func (c *Counter) withinLimit(
	ctx context.Context, scan markScan, window []Span, progress map[string]*scanProgress,
) (remaining []string, err error) {
	params := eventsdb.CountUnmarkedParams{
		Subscribers: scan.subscribers,
		Ids:         multirange(window),
		Unpublished: scan.state == Unpublished,
		SkipDead:    c.skipsDeadRows(scan),
	}
	for _, name := range scan.subscribers {
		params.Sinces = append(params.Sinces, progress[name].Since)
	}
	rows, err := c.Queries.CountUnmarked(ctx, params)
	for _, row := range rows {
		p := progress[scan.subscribers[row.Member-1]]
		p.scanned += row.Scanned
		p.unmarked += row.Unmarked
		p.reached = window[len(window)-1].last
		if p.first.At.IsZero() {
			p.first = EventTime{row.FirstID, pgvalue.FiniteOrZero(row.FirstAt)}
		}

		// If scan.firstID is set, it is only an estimate of where the subscriber started. Any
		// number of events above it may have been published before that start. Those do not count
		// as unmarked and would never end the scan, so also limit the number of scanned events.
		scannedTooMany := scan.firstID != allIDs.first && p.scanned > 2*c.limit
		if p.unmarked <= c.limit && !scannedTooMany {
			remaining = append(remaining, p.Name)
			continue
		}
		c.selection.lagging = append(c.selection.lagging, p)
		for _, counts := range c.countsFor(p.Member) {
			counts.Capped = true
		}
	}
	return remaining, err
}

// selectOldestUnpublished selects unpublished events, to count those that no subscriber waits for.
func (c *Counter) selectOldestUnpublished(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	found, err := c.countRows(ctx, Unpublished, []Span{allIDs}, c.limit+1)
	c.selection.live = append(c.selection.live, spansUpTo(found, []Span{allIDs})...)
	c.selection.anyUnpublished = found.Looked > 0
	c.Unstamped.Capped = found.Looked > c.limit
	return err
}

// selectNewestUnpublished is like [Counter.selectOldestUnpublished], from the other end.
func (c *Counter) selectNewestUnpublished(ctx context.Context) error {
	first, err := c.Queries.StartOfNewestUnpublished(ctx, c.limit+1)
	c.selection.live = append(c.selection.live, Span{first: first, last: allIDs.last})
	return err
}

// countRows counts up to limit events in ascending spans. state is [All] or [Unpublished].
func (r *Roster) countRows(ctx context.Context, state State, spans []Span, limit int64) (eventsdb.CountRowsRow, error) {
	if len(spans) == 0 {
		return eventsdb.CountRowsRow{}, nil
	}
	p := eventsdb.CountRowsParams{Unpublished: state == Unpublished, Most: limit}
	for _, s := range spans {
		p.FirstIds = append(p.FirstIds, s.first)
		p.LastIds = append(p.LastIds, s.last)
	}
	return r.Queries.CountRows(ctx, p)
}

// spansUpTo cuts spans after the last event that was found in them.
func spansUpTo(found eventsdb.CountRowsRow, spans []Span) []Span {
	if found.Looked == 0 {
		return nil
	}
	return Span{first: allIDs.first, last: found.LastID}.intersect(spans)
}

// multirange formats spans as an int8multirange.
func multirange(spans []Span) string {
	ids := make([]idrange.Span, len(spans))
	for i, s := range spans {
		ids[i] = idrange.Span{First: s.first, Last: s.last}
	}
	return idrange.Multirange(ids)
}
