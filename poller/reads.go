package poller

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
)

// page is the result of a fetch.
type page struct {
	below []int64 // ids in the gaps below the cursor
	rows  []*queue.Row
}

// share is how many bytes each row of a page may have. A page of one row takes it whatever its
// size.
func share(limit, maxBytes int) int64 {
	if limit == 1 {
		return math.MaxInt64
	}
	return int64(maxBytes / limit)
}

// mostSpans is how many unmarked spans are read at once.
const mostSpans = 2000

// unmarked reads the first spans of ids after one where a subscriber has no bit.
func (s *session) unmarked(ctx context.Context, subscriber string, after int64) (spans []cursor.Span, complete bool, err error) {
	if after == math.MaxInt64 {
		return nil, true, nil
	}
	err = s.ask(ctx, "read the marks", func(ctx context.Context) error {
		found, err := s.queries.UnmarkedSpans(ctx, eventsdb.UnmarkedSpansParams{Subscriber: subscriber, Named: s.named, FromID: after + 1, Most: mostSpans})
		for _, f := range found {
			spans = append(spans, cursor.Span{First: f.FirstID, Last: f.LastID})
		}
		return err
	})
	return spans, len(spans) < mostSpans || spans[len(spans)-1].Last == math.MaxInt64, err
}

// fetch reads a page of new rows, and what has appeared in the gaps. A cheaper query will do if
// there are no gaps, no bits to pass, and nothing can be blocked.
func (s *session) fetch(ctx context.Context, req pageRequest) (p page, err error) {
	plain := len(req.gaps)+len(req.blockable) == 0 && len(req.spans) == 1 && req.spans[0].Last == math.MaxInt64
	others, limit := int64(s.others), int64(req.limit)
	p.rows, err = s.read(ctx, share(req.limit, req.maxBytes), req.maxBytes, func(share int64) ([]*queue.Row, error) {
		switch {
		case plain && s.named:
			return s.rows(ctx, "fetch new", req.expected, nil, eventsdb.FetchNewOfGroup, share, others, patternsOf(req.readers), req.spans[0].First-1, limit)
		case plain:
			return s.rows(ctx, "fetch new", req.expected, nil, eventsdb.FetchNew, share, others, req.spans[0].First-1, limit)
		}
		gapsFrom, gapsTo := ends(req.gaps)
		from, to := ends(req.spans)
		return s.rows(ctx, "fetch unpublished", req.expected, &p.below, eventsdb.FetchPage,
			gapsFrom, gapsTo, s.named, others, int32(len(req.readers)), share, patternsOf(req.readers), req.blockable, from, to, limit)
	})
	return p, err
}

func ends(spans []cursor.Span) (first, last []int64) {
	for _, s := range spans {
		first, last = append(first, s.First), append(last, s.Last)
	}
	return first, last
}

func patternsOf(readers []roster.Subscriber) (patterns []string) {
	for _, r := range readers {
		patterns = append(patterns, r.Patterns...)
	}
	return patterns
}

// fetchByID reads late commits.
func (s *session) fetchByID(ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int) ([]*queue.Row, error) {
	params := eventsdb.FetchByIDParams{Ids: ids, Named: s.named, Patterns: patternsOf(readers), HoldBack: s.holdBack}
	for _, r := range readers {
		params.Subscribers = append(params.Subscribers, r.Name)
	}
	return s.read(ctx, int64(maxBytes), maxBytes, func(share int64) (rows []*queue.Row, err error) {
		params.MaxBytes = share
		err = s.ask(ctx, "fetch late commits", func(ctx context.Context) error {
			found, err := s.queries.FetchByID(ctx, params)
			for _, f := range found {
				rows = append(rows, &queue.Row{
					ID: f.ID, Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}, EventType: f.EventType, Payload: f.Payload,
					OccurredAt: f.OccurredAt, RetryCount: f.RetryCount, State: queue.State(f.State), BlockedFor: f.Blocked, MarkedFor: f.Marked,
				})
			}
			return err
		})
		return rows, err
	})
}

// rows runs a fetch, of which about so many rows are expected: see [scanner.read].
func (s *session) rows(ctx context.Context, name string, expected int, below *[]int64, sql string, args ...any) (rows []*queue.Row, err error) {
	err = s.ask(ctx, name, func(ctx context.Context) error {
		answer, err := s.pinned.Query(ctx, sql, args...)
		if err != nil {
			return err
		}
		rows, err = s.scanner.read(answer, expected, below)
		return err
	})
	return rows, err
}

// reloadResult is what the database has for one reload.
type reloadResult struct {
	rows    []*queue.Row
	blocked bool
}

// reload reads up to perLane of the lowest rows of each lane. Everything up to sure has been seen.
func (s *session) reload(ctx context.Context, sub roster.Subscriber, lanes []queue.Reload, sure int64, perLane, maxBytes int) ([]reloadResult, error) {
	params := eventsdb.ReloadLanesParams{
		Subscriber: sub.Name, Patterns: sub.Patterns, Named: s.named, Sure: sure, PerLane: int64(perLane), HoldBack: s.holdBack,
	}
	for _, l := range lanes {
		params.AggregateTypes = append(params.AggregateTypes, l.Key.Type)
		params.AggregateIds = append(params.AggregateIds, l.Key.ID)
		params.FromIds = append(params.FromIds, l.From)
	}
	results := make([]reloadResult, len(lanes))
	rows, err := s.read(ctx, int64(maxBytes), maxBytes*len(lanes), func(share int64) (rows []*queue.Row, err error) {
		params.MaxBytes = share
		err = s.ask(ctx, "reload lanes", func(ctx context.Context) error {
			found, err := s.queries.ReloadLanes(ctx, params)
			for _, f := range found {
				e := &queue.Row{
					ID: f.ID, Aggregate: lanes[f.Lane-1].Key, EventType: f.EventType, Payload: f.Payload, OccurredAt: f.OccurredAt,
					RetryCount: f.RetryCount, State: queue.State(f.State), Owed: f.Owed, Marked: f.Marked,
				}
				r := &results[f.Lane-1]
				r.blocked, r.rows, rows = f.Blocked, append(r.rows, e), append(rows, e)
			}
			return err
		})
		return rows, err
	})
	if err != nil {
		return nil, err
	}
	return results, s.noteReplays(ctx, sub.Name, slices.DeleteFunc(rows, func(r *queue.Row) bool { return !r.Owed }))
}

// dueRow is one due retry.
type dueRow struct {
	id        int64
	aggregate queue.Aggregate
	at        pgtype.Timestamptz
}

// dueRows is what a look for due retries returns.
type dueRows struct {
	rows   []dueRow
	nextIn time.Duration // until the next one that is not due, if one waits
	waits  bool
	dead   bool // there are dead letters
}

// fetchDue reads due retries after the position of r.
func (s *session) fetchDue(ctx context.Context, subscriber string, r *retries, limit int) (d dueRows, err error) {
	err = s.ask(ctx, "fetch due retries", func(ctx context.Context) error {
		found, err := s.queries.FetchDue(ctx, eventsdb.FetchDueParams{
			Subscriber: subscriber, Named: s.named, Others: int64(s.others), AfterTime: r.afterTime, AfterID: r.afterID, PageSize: int64(limit),
		})
		for _, f := range found {
			if f.NextRetryAt.Valid {
				d.rows = append(d.rows, dueRow{f.ID, queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}, f.NextRetryAt})
				continue
			}
			d.dead = f.Dead
			if f.NextInUs != nil {
				d.nextIn, d.waits = time.Duration(*f.NextInUs)*time.Microsecond, true
			}
		}
		return err
	})
	return d, err
}

// hurryPage is how many events hurry makes due at once.
const hurryPage = 1000

func (s *session) hurry(ctx context.Context, subscriber string) (n int64, err error) {
	err = s.change(ctx, "make retries due", func(ctx context.Context) (err error) {
		if n, err = s.queries.HurryOwed(ctx, subscriber); err != nil || s.named {
			return err
		}
		whole, err := s.queries.HurryRetries(ctx)
		n += whole
		return err
	})
	return n, err
}

// expand turns some onward rows into plain ones, and returns where they were.
func (s *session) expand(ctx context.Context, subscriber string, busy []uuid.UUID) (heads []dueRow, err error) {
	err = s.change(ctx, "prepare a replay", func(ctx context.Context) error {
		found, err := s.queries.ExpandOnward(ctx, eventsdb.ExpandOnwardParams{Subscriber: subscriber, Others: int64(s.others), Busy: busy})
		for _, f := range found {
			heads = append(heads, dueRow{id: f.OutboxID, aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}})
		}
		return err
	})
	return heads, err
}

// walkPage is how many events one slice of a walk looks at.
const walkPage = 10_000

func (s *session) walk(ctx context.Context, sub roster.Subscriber) (at eventsdb.WalkRow, moved bool, err error) {
	err = s.change(ctx, "prepare a subscriber", func(ctx context.Context) (err error) {
		at, err = s.queries.Walk(ctx, eventsdb.WalkParams{Subscriber: sub.Name, Patterns: sub.Patterns, Reason: roster.Unwanted, PageSize: walkPage})
		if moved = err == nil; errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	return at, moved, err
}

// sweep reads the rows of an id range that could be handled now, or of its first part where many
// events are there. It says up to where it has looked.
func (s *session) sweep(ctx context.Context, subscriber string, after, upTo int64) (rows []eventsdb.SweepSliceRow, reached int64, err error) {
	reached = upTo
	from := after + 1
	if after == 0 { // the sequence gives out no id below 1, but somebody may have chosen one
		from = math.MinInt64 + 2
	}
	err = s.ask(ctx, "sweep", func(ctx context.Context) error {
		if upTo-after > sweepMostRows {
			reached, err = s.queries.SweepReach(ctx, eventsdb.SweepReachParams{Subscriber: subscriber, Named: s.named, FromID: from, UpTo: upTo, Most: sweepMostRows})
			if err != nil {
				return err
			}
		}
		rows, err = s.queries.SweepSlice(ctx, eventsdb.SweepSliceParams{
			Subscriber: subscriber, Named: s.named, Others: int64(s.others), FromID: from, UpTo: reached, HoldBack: s.holdBack,
		})
		return err
	})
	return rows, reached, err
}

// sequence is what a reading of the id sequence returns.
type sequence struct {
	lastValue int64
	holders   []string // transactions that have drawn an id and not ended
	notifying int      // of them, those that wait to announce what they commit
}

// readSequence reads the id sequence.
func (s *session) readSequence(ctx context.Context) (q sequence, err error) {
	err = s.ask(ctx, "read the id sequence", func(ctx context.Context) error {
		found, err := s.queries.ReadSequence(ctx, s.sequence)
		var notifying []string // of any database of the server
		for _, f := range found {
			switch {
			case f.Holder == "":
				q.lastValue = f.LastValue
			case f.Notifying:
				notifying = append(notifying, f.Holder)
			default:
				q.holders = append(q.holders, f.Holder)
			}
		}
		for _, tx := range notifying {
			if slices.Contains(q.holders, tx) {
				q.notifying++
			}
		}
		return err
	})
	return q, err
}

func (s *session) transactions(ctx context.Context, holders []string) (xids map[string]string, err error) {
	err = s.ask(ctx, "look up transactions", func(ctx context.Context) error {
		found, err := s.queries.TransactionIDs(ctx, holders)
		xids = make(map[string]string, len(found))
		for _, f := range found {
			xids[f.Holder] = f.Xid
		}
		return err
	})
	return xids, err
}

func (s *session) ended(ctx context.Context, xids []string) (ended []string, err error) {
	err = s.ask(ctx, "ask which transactions have ended", func(ctx context.Context) (err error) {
		ended, err = s.queries.EndedTransactions(ctx, xids)
		return err
	})
	return ended, err
}

func (s *session) have(mine partition.Set) { s.others = partition.All.Without(mine) }

// states returns what the database says of each subscriber.
func (s *session) states(ctx context.Context) (list []eventsdb.ReaderStatesRow, err error) {
	err = s.ask(ctx, "look at the subscribers", func(ctx context.Context) (err error) {
		list, err = s.queries.ReaderStates(ctx, eventsdb.ReaderStatesParams{Names: s.subscribers, Others: int64(s.others)})
		return err
	})
	return list, err
}
