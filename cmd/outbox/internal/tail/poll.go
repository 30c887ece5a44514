package tail

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// landmark is the highest event that was seen. It shows when the table was truncated and its ids
// begin anew, as between two test runs: then the table has a new file, and the event is another
// one. The file alone proves nothing, because VACUUM FULL changes it too.
type landmark struct {
	id         int64
	occurredAt pgtype.Timestamptz
	file       int64
}

// begin finds the newest events that match, and the gaps below the newest id.
func (t *tail) begin(ctx context.Context, conn *pgx.Conn, newest int) error {
	ctx, cancel := context.WithTimeout(ctx, database.QueryTimeout)
	defer cancel()
	// In one snapshot, no event falls between two queries.
	err := pgsession.Within(ctx, conn, pgsession.Snapshot, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		window, err := q.MatchNewest(ctx, eventsdb.MatchNewestParams{After: math.MinInt64, UpTo: math.MaxInt64, State: string(admin.All), PageSize: tailWindow})
		if err != nil {
			return err
		}
		t.unseen = unseenAfter(window, tailWindow)
		if len(window) > 0 {
			t.known.id = window[0]
		}
		r, err := q.AppearedEvents(ctx, eventsdb.AppearedEventsParams{KnownID: t.known.id})
		if err != nil {
			return err
		}
		t.known.occurredAt = r.KnownOccurredAt
		t.known.file = r.File
		found, err := t.newest(ctx, tx, newest)
		if err != nil {
			return err
		}
		// The others can get into a state that is wanted. This says how far they are now.
		others := slices.DeleteFunc(window[:min(len(window), mostFollowed/2)], func(id int64) bool { return slices.Contains(found, id) })
		rows, err := t.standings(ctx, tx, others)
		now := time.Now()
		t.follows.add(others, true, now)
		t.follows.see(others, rows, now, 0, t.wants)
		t.follows.add(found, false, now)
		return err
	})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return database.Explainf(err, "found no matching events within %s: add --lines 0 to show only new ones", database.QueryTimeout)
	}
	return err
}

// newest returns the newest events that match.
func (t *tail) newest(ctx context.Context, tx pgx.Tx, n int) (ids []int64, err error) {
	states := t.states
	if len(states) == 0 {
		states = []admin.State{admin.All}
	}
	for _, state := range states {
		if n == 0 || err != nil {
			return nil, err
		}
		filter := t.filter
		filter.State = state
		var list admin.Listing
		list, err = admin.List(ctx, tx, filter, admin.Page{Limit: n, Newest: true})
		for _, e := range list.Events {
			ids = append(ids, e.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[max(0, len(ids)-n):], err
}

// look finds new events, and those that are about to be tried again.
func (t *tail) look(ctx context.Context) error {
	params := eventsdb.AppearedEventsParams{KnownID: t.known.id, PageSize: tailPage}
	params.FirstIds, params.LastIds = t.unseen.look()
	var r eventsdb.AppearedEventsRow
	var soon []int64
	err := pgsession.Within(ctx, t.conn, pgsession.Reading, func(tx pgx.Tx) (err error) {
		q := eventsdb.New(tx)
		err = q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if !t.once {
			soon, err = q.DueSoon(ctx, tailSoon)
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
	if t.known.file != r.File && !sameTime(t.known.occurredAt, r.KnownOccurredAt) {
		t.unseen = allUnseen()
		t.known = landmark{file: r.File}
		t.follows = make(following)
		return t.look(ctx)
	}
	t.known.file = r.File
	t.known.occurredAt = r.KnownOccurredAt
	for i, id := range r.Ids {
		if id > t.known.id {
			t.known.id = id
			t.known.occurredAt = r.OccurredAt[i]
		}
	}
	slices.Sort(r.Ids)
	t.unseen.see(r.Ids)
	t.more = len(r.Ids) == tailPage
	t.follows.add(r.Ids, false, time.Now())
	t.follows.add(soon, true, time.Now())
	return nil
}

// judge finds out what is new about the events that it follows.
func (t *tail) judge(ctx context.Context) error {
	now := time.Now()
	ids := t.follows.due(now)
	t.behind = len(ids) > tailPage
	ids = ids[:min(len(ids), tailPage)]
	if len(ids) == 0 {
		return nil
	}
	rows, err := t.standings(ctx, t.conn, ids)
	if err != nil {
		return err
	}
	patience := t.patience
	if t.more || t.behind { // there is no time to wait
		patience = 0
	}
	t.news = t.follows.see(ids, rows, now, patience, t.wants)
	if t.once {
		t.news = slices.DeleteFunc(t.news, func(s sight) bool { return !s.first })
		for _, s := range t.news {
			delete(t.follows, s.row.ID)
		}
	}
	return nil
}

func sameTime(a, b pgtype.Timestamptz) bool {
	return a.Valid == b.Valid && a.InfinityModifier == b.InfinityModifier && a.Time.Equal(b.Time)
}

// standings reads how far some events are, if they match.
func (t *tail) standings(ctx context.Context, db admin.DB, ids []int64) ([]admin.Event, error) {
	events, err := admin.Read(ctx, db, ids)
	f := t.filter
	return slices.DeleteFunc(events, func(e admin.Event) bool {
		return f.EventType != "" && f.EventType != e.EventType || !f.MatchesAggregate(e.AggregateType, e.AggregateID)
	}), err
}
