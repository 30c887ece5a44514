package tail

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// landmark identifies the event with the highest id seen. It serves to detect that the table was
// truncated and its ids restarted, as between test runs. In that case the table has a new file node
// (relfilenode), and the event is gone or has a different time. A new file node alone proves
// nothing, because VACUUM FULL changes it too.
type landmark struct {
	id         int64
	occurredAt pgtype.Timestamptz
	fileNode   int64
}

// start finds the newest events that match, and the gaps below the newest id.
func (t *tail) start(ctx context.Context, conn *pgx.Conn, newest int) error {
	ctx, cancel := context.WithTimeout(ctx, database.QueryTimeout)
	defer cancel()
	// Use one snapshot, so that no event is missed between two queries.
	err := pgsession.Within(ctx, conn, pgsession.Snapshot, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		window, err := q.MatchNewest(ctx, eventsdb.MatchNewestParams{
			After:    math.MinInt64,
			UpTo:     math.MaxInt64,
			State:    string(states.All),
			PageSize: startupWindow,
		})
		if err != nil {
			return err
		}

		t.unseen = unseenAfter(window, startupWindow)
		if len(window) > 0 {
			t.highest.id = window[0]
		}
		r, err := q.AppearedEvents(ctx, eventsdb.AppearedEventsParams{KnownID: t.highest.id})
		if err != nil {
			return err
		}

		t.highest.occurredAt = r.KnownOccurredAt
		t.highest.fileNode = r.File
		found, err := t.newest(newest, func(s inspect.Scan) (inspect.Listing, error) {
			return inspect.List(ctx, tx, s.Filter, s.Page)
		})
		if err != nil {
			return err
		}

		// Other recent events may reach a matching state later. Record their current state, so that
		// the change is noticed.
		others := slices.DeleteFunc(window[:min(len(window), maxTracked/2)], func(id int64) bool {
			return slices.Contains(found, id)
		})
		rows, err := t.readStates(ctx, tx, others)
		if err != nil {
			return err
		}
		now := time.Now()
		t.tracker.add(others, true, now)
		t.tracker.update(others, rows, now, 0, t.matches)
		t.tracker.add(found, false, now)
		return nil
	})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return database.Explainf(err,
			"found no matching events within %s: add --lines 0 to show only new ones", database.QueryTimeout)
	}
	return err
}

// list replaces [tail.start] for --follow=false. No new event waits for it, so it searches the
// whole table.
func (t *tail) list(ctx context.Context, conn *pgx.Conn, newest int) error {
	ctx, cancel := timeout.PerWait(ctx, database.QueryTimeout)
	defer cancel()
	found, err := t.newest(newest, func(s inspect.Scan) (inspect.Listing, error) {
		return events.Fill(ctx, conn, s, t.app.Stderr)
	})
	t.tracker.add(found, false, time.Now())
	return err
}

// newest returns the ids of the newest n matching events that read finds, in ascending order.
func (t *tail) newest(n int, read func(inspect.Scan) (inspect.Listing, error)) ([]int64, error) {
	if n == 0 {
		return nil, nil
	}
	wanted := t.states
	if len(wanted) == 0 {
		wanted = []states.State{states.All}
	}
	var ids []int64
	for _, state := range wanted {
		filter := t.filter
		filter.State = state
		list, err := read(inspect.Scan{Filter: filter, Page: states.Page{Limit: n, Newest: true}})
		if err != nil {
			return nil, err
		}
		for _, e := range list.Events {
			ids = append(ids, e.ID)
		}
	}
	ids = states.SortedUnique(ids)
	return ids[max(0, len(ids)-n):], nil
}

// pollNew starts to track new events, and events whose retry is imminent.
func (t *tail) pollNew(ctx context.Context) error {
	params := eventsdb.AppearedEventsParams{KnownID: t.highest.id, PageSize: pageSize}
	params.FirstIds, params.LastIds = t.unseen.nextRanges()
	var r eventsdb.AppearedEventsRow
	var soon []int64
	err := pgsession.Within(ctx, t.conn, pgsession.Reading, func(tx pgx.Tx) (err error) {
		q := eventsdb.New(tx)
		err = q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if !t.firstLineOnly {
			soon, err = q.DueSoon(ctx, maxDueSoon)
			if err != nil {
				return err
			}
		}
		r, err = q.AppearedEvents(ctx, params)
		return err
	})
	if err != nil {
		return err
	}
	if t.highest.fileNode != r.File && !sameTime(t.highest.occurredAt, r.KnownOccurredAt) {
		// The table was truncated, so start over.
		t.unseen = allUnseen()
		t.highest = landmark{fileNode: r.File}
		t.tracker = make(tracker)
		return t.pollNew(ctx)
	}

	t.highest.fileNode = r.File
	t.highest.occurredAt = r.KnownOccurredAt
	for i, id := range r.Ids {
		if id > t.highest.id {
			t.highest.id = id
			t.highest.occurredAt = r.OccurredAt[i]
		}
	}

	slices.Sort(r.Ids)
	t.unseen.markSeen(r.Ids)
	t.hasMoreNew = len(r.Ids) == pageSize
	t.tracker.add(r.Ids, false, time.Now())
	t.tracker.add(soon, true, time.Now())
	return nil
}

// pollTracked rereads the tracked events that are due, and queues a line for each change.
func (t *tail) pollTracked(ctx context.Context) error {
	now := time.Now()
	ids := t.tracker.due(now)
	t.hasMoreDue = len(ids) > pageSize
	ids = ids[:min(len(ids), pageSize)]
	if len(ids) == 0 {
		return nil
	}

	rows, err := t.readStates(ctx, t.conn, ids)
	if err != nil {
		return err
	}
	outcomeWait := t.outcomeWait
	if t.hasMoreNew || t.hasMoreDue { // Do not wait for outcomes while catching up.
		outcomeWait = 0
	}

	t.pending = t.tracker.update(ids, rows, now, outcomeWait, t.matches)
	if t.firstLineOnly {
		t.pending = slices.DeleteFunc(t.pending, func(s stateLine) bool { return !s.first })
		for _, s := range t.pending {
			delete(t.tracker, s.row.ID)
		}
	}
	return nil
}

func sameTime(a, b pgtype.Timestamptz) bool {
	return a.Valid == b.Valid && a.InfinityModifier == b.InfinityModifier && a.Time.Equal(b.Time)
}

// readStates reads the current state of the events that pass the type and aggregate filters.
func (t *tail) readStates(ctx context.Context, db transaction.DB, ids []int64) ([]states.Event, error) {
	events, err := inspect.Read(ctx, db, ids)
	f := t.filter
	return slices.DeleteFunc(events, func(e states.Event) bool {
		return f.EventType != "" && f.EventType != e.EventType || !f.MatchesAggregate(e.AggregateType, e.AggregateID)
	}), err
}
