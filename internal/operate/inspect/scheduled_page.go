package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// maxScheduledRetry is how far into the future a scan for overdue events looks. If events.outbox
// rejects a due event, the SQL function events.outbox_move_due retries it after a backoff that is
// always shorter than this.
const maxScheduledRetry = 6 * time.Minute

// ScheduledPage is a page of scheduled events.
type ScheduledPage struct {
	// Events holds the events that match the filter.
	Events []ScheduledEvent
	// Next is the cursor of the next page. It is empty on the last page.
	Next string
	// SearchedUntil is zero unless the scan ended with a step of [LookAtMost] events. It is then
	// the time in the schedule that the scan reached.
	SearchedUntil time.Time
}

// ErrInvalidCursor is returned for a cursor that is not the Next of a [ScheduledPage].
var ErrInvalidCursor = errors.New("invalid cursor")

// PageScheduled returns one page of scheduled events, in the order in which workers will publish
// them. Pass an empty cursor for the first page. Unlike [ListScheduled], it reads in steps of
// [LookAtMost] events. It continues until the page is full, as long as mayContinue returns true.
//
// An event whose key equals f.KeyPrefix is found however far ahead it is scheduled. It comes first
// on the first page, which can then exceed f.Limit by one.
func PageScheduled(
	ctx context.Context, db transaction.DB, f ScheduledFilter, cursor string, mayContinue func() bool,
) (page ScheduledPage, err error) {
	defer errtext.Wrap(&err, "list the scheduled events")
	f.Limit = cmp.Or(f.Limit, defaultScheduledLimit)
	if f.Limit < 0 {
		return page, fmt.Errorf("the limit %d is negative", f.Limit)
	}
	for {
		step, err := scheduledStep(ctx, db, f, cursor)
		f.Limit -= len(step.Events)
		step.Events = append(page.Events, step.Events...)
		page = step
		cursor = step.Next
		if err != nil || step.SearchedUntil.IsZero() || f.Limit <= 0 || !mayContinue() {
			return page, err
		}
	}
}

func scheduledStep(ctx context.Context, db transaction.DB, f ScheduledFilter, cursor string) (page ScheduledPage, err error) {
	after, err := parseScheduledPosition(cursor)
	if err != nil {
		return page, err
	}

	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		now, err := beginScheduledLookup(ctx, q)
		if err != nil {
			return err
		}
		// The extra row shows whether there is a next page.
		rows, err := q.ScanScheduled(ctx, f.scanParams(after, f.Limit+1, now))
		if err != nil {
			return err
		}

		var keys []string
		if cursor == "" {
			keys = append(keys, f.KeyPrefix)
		}
		for _, row := range rows[:min(f.Limit, len(rows))] {
			if row.Matches && row.Key != f.KeyPrefix {
				keys = append(keys, row.Key)
			}
			if row.AtLimit {
				page.Next = scheduledCursor(row)
				page.SearchedUntil = pgvalue.FiniteOrZero(row.NextAt)
			}
		}
		if len(rows) > f.Limit {
			page.Next = scheduledCursor(rows[f.Limit-1])
		}

		events, err := readScheduled(ctx, q, keys, now)
		page.Events = slices.DeleteFunc(events, func(e ScheduledEvent) bool { return f.Overdue && !e.Overdue })
		return err
	})
	return page, err
}

func (f ScheduledFilter) scanParams(after scheduledPosition, pageSize int, now time.Time) eventsdb.ScanScheduledParams {
	never := pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	p := eventsdb.ScanScheduledParams{
		Prefix:           f.KeyPrefix,
		DueBefore:        never,
		NextBefore:       never,
		AfterNextAt:      after.nextAt,
		AfterDueAt:       after.dueAt,
		AfterScheduledAt: after.scheduledAt,
		AfterKey:         after.key,
		ScanLimit:        LookAtMost,
		PageSize:         int64(pageSize),
	}
	if f.Overdue {
		p.DueBefore = OverdueBefore(now)
		p.NextBefore = pgtype.Timestamptz{Time: now.Add(maxScheduledRetry), Valid: true}
	}
	return p
}

// scheduledPosition is the sort key of a scheduled event, for keyset pagination. It stays valid
// after that event is published or cancelled.
type scheduledPosition struct {
	nextAt, dueAt, scheduledAt pgtype.Timestamptz
	key                        string
}

// scheduledCursor encodes the position of row as three times and the key, separated by commas.
func scheduledCursor(row eventsdb.ScanScheduledRow) string {
	var fields []string
	for _, at := range []pgtype.Timestamptz{row.NextAt, row.DueAt, row.ScheduledAt} {
		fields = append(fields, at.Time.UTC().Format(time.RFC3339Nano))
	}
	return strings.Join(append(fields, row.Key), ",")
}

// parseScheduledPosition decodes a cursor. The empty cursor precedes all events.
func parseScheduledPosition(cursor string) (scheduledPosition, error) {
	if cursor == "" {
		start := pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
		return scheduledPosition{nextAt: start, dueAt: start, scheduledAt: start}, nil
	}

	fields := strings.SplitN(cursor, ",", 4)
	if len(fields) != 4 {
		return scheduledPosition{}, ErrInvalidCursor
	}
	position := scheduledPosition{key: fields[3]}
	for i, target := range []*pgtype.Timestamptz{&position.nextAt, &position.dueAt, &position.scheduledAt} {
		at, err := time.Parse(time.RFC3339Nano, fields[i])
		if err != nil {
			return scheduledPosition{}, ErrInvalidCursor
		}
		*target = pgtype.Timestamptz{Time: at, Valid: true}
	}
	return position, nil
}

// beginScheduledLookup tunes the planner for q's transaction, and returns the database's current
// time.
func beginScheduledLookup(ctx context.Context, q *eventsdb.Queries) (time.Time, error) {
	if err := q.TuneLookups(ctx); err != nil {
		return time.Time{}, err
	}
	server, err := q.ServerState(ctx)
	return server.Now.Time, err
}

// readScheduled returns the events that are scheduled under keys, in the same order.
func readScheduled(ctx context.Context, q *eventsdb.Queries, keys []string, now time.Time) ([]ScheduledEvent, error) {
	rows, err := q.ScheduledByKey(ctx, keys)
	if err != nil {
		return nil, err
	}
	events := make([]ScheduledEvent, len(rows))
	for i, row := range rows {
		events[i] = scheduledEventOf(eventsdb.ListScheduledRow(row), now)
	}
	return events, nil
}
