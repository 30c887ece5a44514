package poller

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// page is the result of a fetch.
type page struct {
	below []int64 // unpublished ids in the gaps below the cursor
	rows  []*row
}

// share is how many bytes each row of a page may have. A page of one row takes it whatever its
// size.
func share(limit, maxBytes int) int64 {
	if limit == 1 {
		return math.MaxInt64
	}
	return int64(maxBytes / limit)
}

// fetch reads a page of new rows after the cursor, of at most so many rows and bytes, and what has
// appeared in the gaps below it. Rows show whether they are blocked only if holdBack says so.
func (s *session) fetch(ctx context.Context, c *cursor, limit, maxBytes int, holdBack bool) (p page, err error) {
	var from, to []int64
	for _, g := range c.gaps() {
		from, to = append(from, g.first), append(to, g.last)
	}
	p.rows, err = s.read(ctx, share(limit, maxBytes), maxBytes, func(share int64) ([]*row, error) {
		return s.rows(ctx, "fetch unpublished", c.page.expected(limit), &p.below,
			eventsdb.FetchPage, from, to, int64(s.others), share, holdBack && s.holdBack, holdBack && s.several, c.position, int64(limit))
	})
	return p, err
}

// fetchNew reads a page like fetch does, where nothing is below the cursor and no event is in retry
// or dead.
func (s *session) fetchNew(ctx context.Context, c *cursor, limit, maxBytes int) (p page, err error) {
	p.rows, err = s.read(ctx, share(limit, maxBytes), maxBytes, func(share int64) ([]*row, error) {
		return s.rows(ctx, "fetch new", c.page.expected(limit), nil, eventsdb.FetchNew, share, int64(s.others), c.position, int64(limit))
	})
	return p, err
}

// fetchByID reads late commits.
func (s *session) fetchByID(ctx context.Context, ids []int64, maxBytes int) (rows []*row, err error) {
	return s.read(ctx, int64(maxBytes), maxBytes, func(share int64) ([]*row, error) {
		return s.rows(ctx, "fetch late commits", len(ids), nil, eventsdb.FetchByID, share, s.holdBack, s.several, ids)
	})
}

// rows runs a fetch, of which about so many rows are expected: see [scanner.read].
func (s *session) rows(ctx context.Context, name string, expected int, below *[]int64, sql string, args ...any) (rows []*row, err error) {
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
	rows    []*row
	blocked bool
}

// reload reads up to perLane of the lowest rows of each lane. Everything up to sure has been seen.
func (s *session) reload(ctx context.Context, lanes []reload, sure int64, perLane, maxBytes int) ([]reloadResult, error) {
	params := eventsdb.ReloadLanesParams{Sure: sure, PerLane: int64(perLane), HoldBack: s.holdBack, Several: s.several}
	for _, l := range lanes {
		params.AggregateTypes = append(params.AggregateTypes, l.key.Type)
		params.AggregateIds = append(params.AggregateIds, l.key.ID)
		params.FromIds = append(params.FromIds, l.from)
	}
	results := make([]reloadResult, len(lanes))
	_, err := s.readLanes(ctx, "reload lanes", results, int64(maxBytes), maxBytes, func(ctx context.Context, share int64) error {
		params.MaxBytes = share
		found, err := s.queries.ReloadLanes(ctx, params)
		for _, f := range found {
			r := &results[f.Lane-1]
			r.blocked = f.Blocked
			r.rows = append(r.rows, &row{
				id: f.ID, aggregate: lanes[f.Lane-1].key, eventType: f.EventType, payload: f.Payload, occurredAt: f.OccurredAt,
				retryCount: f.RetryCount, state: state(f.State), behind: f.Behind,
			})
		}
		return err
	})
	return results, err
}

// readLanes is [session.read] for a statement that fills results, with so many bytes for each lane.
func (s *session) readLanes(ctx context.Context, name string, results []reloadResult, share int64, laneBytes int, fill func(ctx context.Context, share int64) error) ([]*row, error) {
	return s.read(ctx, share, laneBytes*len(results), func(share int64) (rows []*row, err error) {
		err = s.ask(ctx, name, func(ctx context.Context) error { return fill(ctx, share) })
		for _, r := range results {
			rows = append(rows, r.rows...)
		}
		return rows, err
	})
}

// dueRow is one due retry.
type dueRow struct {
	id        int64
	aggregate aggregate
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
func (s *session) fetchDue(ctx context.Context, r *retries, limit int) (d dueRows, err error) {
	err = s.ask(ctx, "fetch due retries", func(ctx context.Context) error {
		found, err := s.queries.FetchDue(ctx, eventsdb.FetchDueParams{Others: int64(s.others), AfterTime: r.afterTime, AfterID: r.afterID, PageSize: int64(limit)})
		for _, f := range found {
			if f.NextRetryAt.Valid {
				d.rows = append(d.rows, dueRow{f.ID, aggregate{f.AggregateType, f.AggregateID}, f.NextRetryAt})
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

func (s *session) hurry(ctx context.Context, sub *subscriber) (n int64, err error) {
	err = s.ask(ctx, "make retries due", func(ctx context.Context) (err error) {
		if sub == nil {
			n, err = s.queries.HurryRetries(ctx)
		} else {
			n, err = s.queries.HurryOwed(ctx, sub.name)
		}
		return err
	})
	return n, err
}

// owedDue reads what is due for a subscriber after the position of its retries.
func (s *session) owedDue(ctx context.Context, sub *subscriber, limit int) (d dueRows, err error) {
	err = s.ask(ctx, "fetch what is due for subscriber "+sub.name, func(ctx context.Context) error {
		found, err := s.queries.OwedDue(ctx, eventsdb.OwedDueParams{
			Subscriber: sub.name, Others: int64(s.others), AfterTime: sub.retries.afterTime, AfterID: sub.retries.afterID, PageSize: int64(limit),
		})
		for _, f := range found {
			if f.NextRetryAt.Valid {
				d.rows = append(d.rows, dueRow{f.OutboxID, aggregate{f.AggregateType, f.AggregateID}, f.NextRetryAt})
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

// readOwed reads up to perLane of the next events of each lane that a subscriber has yet to get.
func (s *session) readOwed(ctx context.Context, sub *subscriber, lanes []reload, perLane, maxBytes int) ([]reloadResult, error) {
	params := eventsdb.ReadOwedParams{Subscriber: sub.name, WantedTypes: sub.types, PerLane: int64(perLane)}
	for _, l := range lanes {
		params.AggregateTypes = append(params.AggregateTypes, l.key.Type)
		params.AggregateIds = append(params.AggregateIds, l.key.ID)
		params.FromIds = append(params.FromIds, l.from)
	}
	results := make([]reloadResult, len(lanes))
	rows, err := s.readLanes(ctx, "read on for subscriber "+sub.name, results, int64(maxBytes/perLane), maxBytes, func(ctx context.Context, share int64) error {
		params.RowBytes = share
		found, err := s.queries.ReadOwed(ctx, params)
		for _, f := range found {
			r := &results[f.Lane-1]
			r.rows = append(r.rows, &row{
				id: f.ID, aggregate: lanes[f.Lane-1].key, eventType: f.EventType, payload: f.Payload, occurredAt: f.OccurredAt,
				retryCount: f.RetryCount, state: state(f.State), of: sub, alone: true,
			})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return results, s.noteReplays(ctx, sub, rows)
}

// sweep reads the rows of an id range that could be handled now, or of its first part where many
// events are there. It says up to where it has looked.
func (s *session) sweep(ctx context.Context, after, upTo int64) (rows []eventsdb.SweepSliceRow, reached int64, err error) {
	reached = upTo
	err = s.ask(ctx, "sweep", func(ctx context.Context) error {
		if upTo-after > sweepMostRows {
			reached, err = s.queries.SweepReach(ctx, eventsdb.SweepReachParams{AfterID: after, UpTo: upTo, Most: sweepMostRows})
			if err != nil {
				return err
			}
		}
		rows, err = s.queries.SweepSlice(ctx, eventsdb.SweepSliceParams{Others: int64(s.others), AfterID: after, UpTo: reached, HoldBack: s.holdBack})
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

func (s *session) have(mine partitions) { s.others = allPartitions.without(mine) }

// subscribers returns what the database says of each subscriber.
func (s *session) subscribers(ctx context.Context) (list []eventsdb.SubscriberStatesRow, err error) {
	err = s.ask(ctx, "look at the subscribers", func(ctx context.Context) (err error) {
		list, err = s.queries.SubscriberStates(ctx)
		return err
	})
	return list, err
}
