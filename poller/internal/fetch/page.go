package fetch

import (
	"context"
	"math"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Request describes one page of events to fetch, for one or more subscribers.
type Request struct {
	Readers []roster.Subscriber
	// Blockable names the subscribers for which the query must check whether an earlier failure
	// blocks each event.
	Blockable []string
	// Gaps are the id ranges below the cursor in which events may have been committed late.
	Gaps []idrange.Span
	// Spans are the id ranges in which to look for new rows.
	Spans []idrange.Span
	// Limit is the maximum number of new rows, and MaxBytes the budget for the payloads.
	Limit, MaxBytes int
	// Expected is the likely number of rows, used to preallocate the result.
	Expected int
	// Idle is true if only a timer has asked for the page, and there has been no event lately.
	Idle bool
}

// Tail reports whether the request has the common shape that cheaper queries can serve: all rows
// after one id, plus at most Limit ids in gaps below it. It returns that id and the ids in the
// gaps.
func (req Request) Tail() (after int64, lateIDs []int64, ok bool) {
	if len(req.Spans) != 1 || req.Spans[0].Last != math.MaxInt64 {
		return 0, nil, false
	}
	after = req.Spans[0].First - 1
	for _, gap := range req.Gaps {
		if gap.Last > after || uint64(gap.Last-gap.First) >= uint64(req.Limit-len(lateIDs)) {
			return 0, nil, false
		}
		for id := gap.First; id <= gap.Last; id++ { // Cannot overflow, since gap.Last <= after.
			lateIDs = append(lateIDs, id)
		}
	}
	return after, lateIDs, true
}

// Page is the result of a fetch.
type Page struct {
	// LateIDs are the ids that have appeared in the gaps, in this worker's partitions.
	LateIDs []int64
	// Rows are the new rows, in id order.
	Rows []*queue.Row
	// Retried is true if a dead letter may have become a retry since the previous page.
	Retried bool

	// The remaining fields are set only for a tail request; see [Request.Tail].
	LateRows     []*queue.Row // the rows for LateIDs
	OtherLateIDs []int64      // like LateIDs, but in the partitions of other replicas
}

// TailPage splits the result of a tail request into late commits (id <= after) and new rows. rows
// must be in id order.
func TailPage(rows []*queue.Row, after int64) (p Page) {
	for len(rows) > 0 && rows[0].ID <= after {
		late := rows[0]
		rows = rows[1:]
		if late.State == queue.Excluded {
			p.OtherLateIDs = append(p.OtherLateIDs, late.ID)
			continue
		}
		p.LateIDs = append(p.LateIDs, late.ID)
		p.LateRows = append(p.LateRows, late)
	}
	p.Rows = rows
	return p
}

// BytesPerRow returns each row's share of a page's byte budget. A page of one row has no limit, so
// that every event can be read eventually.
func BytesPerRow(limit, maxBytes int) int64 {
	if limit == 1 {
		return math.MaxInt64
	}
	return int64(maxBytes / limit)
}

// Page reads new rows and late commits in one snapshot. It uses the cheapest query that can serve
// the request.
func (s *Source) Page(ctx context.Context, req Request) (Page, error) {
	after, lateIDs, tail := req.Tail()
	if s.session.Hold != nil && req.Idle && tail && len(lateIDs) == 0 {
		found, err := s.anyNew(ctx, after)
		if err != nil || !found {
			return Page{}, err
		}
	}
	var foundLate []int64
	patterns := patternsOf(req.Readers)
	others := int64(s.others)
	limit := int64(req.Limit)
	perRow := BytesPerRow(req.Limit, req.MaxBytes)
	rows, err := s.read(ctx, perRow, req.MaxBytes, func(payloadLimit int64) ([]*queue.Row, error) {
		switch {
		case !tail:
			return s.fetchSpans(ctx, req, payloadLimit, &foundLate)
		case len(req.Blockable) > 0:
			return s.query(ctx, "fetch the tail", req, nil, eventsdb.FetchTail,
				int32(len(req.Readers)), payloadLimit, patterns, others, req.Blockable, lateIDs, after, limit)
		case len(lateIDs) > 0:
			return s.query(ctx, "fetch new and late", req, nil, eventsdb.FetchNewAndLate,
				payloadLimit, others, patterns, lateIDs, after, limit)
		default:
			return s.query(ctx, "fetch new", req, nil, eventsdb.FetchNew, payloadLimit, others, patterns, after, limit)
		}
	})
	p := Page{LateIDs: foundLate, Rows: rows}
	if tail {
		p = TailPage(rows, after)
	}
	p.Retried = err == nil && s.session.TakeRetryNotice()
	if p.Retried { // A reset sends the same notification.
		_, err = s.States(ctx, nil)
	}
	return p, err
}

// anyNew is the poll of an idle worker behind a pooler, where even an empty page would describe its
// columns. The result needs no confirmation of the lock. That makes up for the extra round trip
// before the next event.
func (s *Source) anyNew(ctx context.Context, after int64) (found bool, err error) {
	err = s.session.RunUnconfirmed(ctx, "fetch new", func(ctx context.Context) error {
		rows, err := s.session.Queries.AnyNew(ctx, after)
		found = rows > 0
		return err
	})
	return found, err
}

// ListensForRetries reports whether the session is notified when a dead letter is retried. Only
// then is [Page.Retried] reliable.
func (s *Source) ListensForRetries() bool { return s.session.ListensForRetries() }

// fetchSpans serves any request. For late commits it reads only the ids, into lateIDs.
func (s *Source) fetchSpans(
	ctx context.Context, req Request, payloadLimit int64, lateIDs *[]int64,
) ([]*queue.Row, error) {
	gapsFrom, gapsTo := spanBounds(req.Gaps)
	from, to := spanBounds(req.Spans)
	return s.query(ctx, "fetch unpublished", req, lateIDs, eventsdb.FetchPage,
		gapsFrom, gapsTo, int64(s.others), int32(len(req.Readers)), payloadLimit,
		patternsOf(req.Readers), req.Blockable, from, to, int64(req.Limit))
}

// spanBounds converts spans into two parallel arrays, for use as query parameters.
func spanBounds(spans []idrange.Span) (first, last []int64) {
	for _, s := range spans {
		first = append(first, s.First)
		last = append(last, s.Last)
	}
	return first, last
}

// query runs one of the fetch queries, and decodes the result with [scanner.read].
func (s *Source) query(
	ctx context.Context, name string, req Request, lateIDs *[]int64, sql string, args ...any,
) (rows []*queue.Row, err error) {
	err = s.session.Run(ctx, name, func(ctx context.Context) error {
		result, err := s.session.Pinned.Query(ctx, sql, args...)
		if err != nil {
			return err
		}
		rows, err = s.scanner.read(result, req, lateIDs)
		return err
	})
	return rows, err
}
