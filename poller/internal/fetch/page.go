package fetch

import (
	"context"
	"math"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Request asks for one page, for some subscribers.
type Request struct {
	Readers         []roster.Subscriber
	Blockable       []string      // the names of those for which an event may be blocked
	Gaps, Spans     []cursor.Span // where late commits and new rows can be
	Limit, MaxBytes int
	Expected        int // rows
}

// Tail reports whether the request is for all rows after one id, and for at most a page of ids in
// gaps before it. It returns those ids.
func (req Request) Tail() (after int64, lateIDs []int64, ok bool) {
	if len(req.Spans) != 1 || req.Spans[0].Last != math.MaxInt64 {
		return 0, nil, false
	}
	after = req.Spans[0].First - 1
	for _, gap := range req.Gaps {
		if gap.Last > after || uint64(gap.Last-gap.First) >= uint64(req.Limit-len(lateIDs)) {
			return 0, nil, false
		}
		for id := gap.First; id <= gap.Last; id++ { // Last is below the highest id
			lateIDs = append(lateIDs, id)
		}
	}
	return after, lateIDs, true
}

// Page is the result of a fetch.
type Page struct {
	Below []int64 // ids that have appeared in the gaps, in this worker's partitions
	Rows  []*queue.Row
	// Retried says that a dead letter may have become a retry since the previous page.
	Retried bool

	// Only the page of a [Request.Tail] has these.
	Late      []*queue.Row // the rows of Below
	Elsewhere []int64      // ids that have appeared in the gaps, in other partitions
}

// TailPage returns the page of a tail's rows, which are in id order. Those up to after are late.
func TailPage(rows []*queue.Row, after int64) (p Page) {
	for len(rows) > 0 && rows[0].ID <= after {
		late := rows[0]
		rows = rows[1:]
		if late.State == queue.Others {
			p.Elsewhere = append(p.Elsewhere, late.ID)
			continue
		}
		p.Below = append(p.Below, late.ID)
		p.Late = append(p.Late, late)
	}
	p.Rows = rows
	return p
}

// BytesPerRow is how many bytes each row of a page may have. A page of one row takes it whatever
// its size.
func BytesPerRow(limit, maxBytes int) int64 {
	if limit == 1 {
		return math.MaxInt64
	}
	return int64(maxBytes / limit)
}

// Page reads a page of new rows, and what has appeared in the gaps, in one snapshot. It takes the
// cheapest statement that answers the request.
func (s *Source) Page(ctx context.Context, req Request) (Page, error) {
	after, lateIDs, tail := req.Tail()
	var below []int64
	rows, err := s.read(ctx, BytesPerRow(req.Limit, req.MaxBytes), req.MaxBytes, func(share int64) ([]*queue.Row, error) {
		switch {
		case !tail:
			return s.fetchSpans(ctx, req, share, &below)
		case len(req.Blockable) > 0:
			return s.fetchTail(ctx, req, share, after, lateIDs)
		case len(lateIDs) > 0:
			return s.fetchNewAndLate(ctx, req, share, after, lateIDs)
		default:
			return s.fetchNew(ctx, req, share, after)
		}
	})
	p := Page{Below: below, Rows: rows}
	if tail {
		p = TailPage(rows, after)
	}
	p.Retried = err == nil && s.on.Retried()
	return p, err
}

// HearsRetries reports whether [Page.Retried] can be relied on.
func (s *Source) HearsRetries() bool { return s.on.HearsRetries() }

// fetchNew reads new rows alone, of which none can be blocked.
func (s *Source) fetchNew(ctx context.Context, req Request, share, after int64) ([]*queue.Row, error) {
	others := int64(s.others)
	limit := int64(req.Limit)
	if s.Named {
		return s.rows(ctx, "fetch new", req, nil, eventsdb.FetchNewOfGroup, share, others, patternsOf(req.Readers), after, limit)
	}
	return s.rows(ctx, "fetch new", req, nil, eventsdb.FetchNew, share, others, after, limit)
}

// fetchNewAndLate reads the rows of some ids in gaps, and then the new rows. None can be blocked.
func (s *Source) fetchNewAndLate(ctx context.Context, req Request, share, after int64, lateIDs []int64) ([]*queue.Row, error) {
	others := int64(s.others)
	limit := int64(req.Limit)
	if s.Named {
		return s.rows(ctx, "fetch new and late", req, nil, eventsdb.FetchNewAndLateOfGroup, share, others, patternsOf(req.Readers), lateIDs, after, limit)
	}
	return s.rows(ctx, "fetch new and late", req, nil, eventsdb.FetchNewAndLate, share, others, lateIDs, after, limit)
}

// fetchTail is fetchNewAndLate for rows that may be blocked.
func (s *Source) fetchTail(ctx context.Context, req Request, share, after int64, lateIDs []int64) ([]*queue.Row, error) {
	readers := int32(len(req.Readers))
	others := int64(s.others)
	limit := int64(req.Limit)
	if s.Named {
		return s.rows(ctx, "fetch the tail", req, nil, eventsdb.FetchTailOfGroup,
			readers, share, patternsOf(req.Readers), others, req.Blockable, lateIDs, after, limit)
	}
	return s.rows(ctx, "fetch the tail", req, nil, eventsdb.FetchTail, readers, share, others, req.Blockable, lateIDs, after, limit)
}

// fetchSpans reads the rows of any spans, and only the ids in the gaps.
func (s *Source) fetchSpans(ctx context.Context, req Request, share int64, below *[]int64) ([]*queue.Row, error) {
	gapsFrom, gapsTo := ends(req.Gaps)
	from, to := ends(req.Spans)
	return s.rows(ctx, "fetch unpublished", req, below, eventsdb.FetchPage,
		gapsFrom, gapsTo, s.Named, int64(s.others), int32(len(req.Readers)), share, patternsOf(req.Readers), req.Blockable, from, to, int64(req.Limit))
}

func ends(spans []cursor.Span) (first, last []int64) {
	for _, s := range spans {
		first = append(first, s.First)
		last = append(last, s.Last)
	}
	return first, last
}

// rows runs a fetch: see [scanner.read].
func (s *Source) rows(ctx context.Context, name string, req Request, below *[]int64, sql string, args ...any) (rows []*queue.Row, err error) {
	err = s.on.Ask(ctx, name, func(ctx context.Context) error {
		answer, err := s.on.Pinned.Query(ctx, sql, args...)
		if err != nil {
			return err
		}
		rows, err = s.scanner.read(answer, req, below)
		return err
	})
	return rows, err
}
