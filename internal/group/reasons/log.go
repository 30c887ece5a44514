package reasons

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Log reads the records within one transaction, each when it is first needed. If the schema or the
// role lacks a record, it counts as empty. A search by ids leaves the settings of TuneLookups.
type Log struct {
	q       *eventsdb.Queries
	access  *eventsdb.ReasonsAccessRow
	history *History
	actions withdrawalActions
}

// NewLog returns the log of q's transaction.
func NewLog(q *eventsdb.Queries) *Log { return &Log{q: q} }

func (l *Log) readAccess(ctx context.Context) (eventsdb.ReasonsAccessRow, error) {
	if l.access != nil {
		return *l.access, nil
	}
	access, err := l.q.ReasonsAccess(ctx)
	if err != nil {
		return access, fmt.Errorf("check the access to the operators' log: %w", err)
	}
	l.access = &access
	return access, nil
}

// KnowsRequests reports whether the records that [Log.Requests] needs are available.
func (l *Log) KnowsRequests(ctx context.Context) (bool, error) {
	access, err := l.readAccess(ctx)
	return access.ReadsLog && access.ReadsHistory, err
}

// Requests is like the function [Requests], for any number of ids. It sets [Request].Outdated if
// compare is true.
func (l *Log) Requests(ctx context.Context, subscriber string, ids []int64, compare bool) (map[int64]Request, error) {
	known, err := l.KnowsRequests(ctx)
	if err != nil || !known {
		return nil, err
	}
	found := make(map[int64]Request)
	return found, l.searchByIDs(ctx, ids, func(page []int64) error {
		p := eventsdb.RequestsOfParams{Subscribers: []string{subscriber}, Ids: page, Compare: compare}
		return addRequests(ctx, l.q, p, found)
	})
}

// Requesting returns the sorted names of the subscribers that have a request among some outstanding
// deliveries. subscribers and ids are parallel.
func (l *Log) Requesting(ctx context.Context, subscribers []string, ids []int64) (names []string, err error) {
	known, err := l.KnowsRequests(ctx)
	if err != nil || !known {
		return nil, err
	}
	if err := l.q.PreferBitmaps(ctx); err != nil {
		return nil, err
	}
	rows, err := l.q.RequestsOf(ctx, eventsdb.RequestsOfParams{Subscribers: subscribers, Ids: ids})
	if err != nil {
		return nil, fmt.Errorf("find replayed and resent events: %w", err)
	}
	for _, row := range rows {
		names = append(names, subscribers[row.Position-1])
	}
	slices.Sort(names)
	return slices.Compact(names), l.q.TuneLookups(ctx)
}

// RecordReplayStart records what a subscriber has yet to receive. Call it in the transaction of a
// replay's first batch, before any row is written.
func (l *Log) RecordReplayStart(ctx context.Context, subscriber string) error {
	access, err := l.readAccess(ctx)
	if err != nil || !access.ReadsHistory || !access.WritesHistory {
		return err
	}
	return l.q.RecordReplayStart(ctx, subscriber)
}

// idsPerSearch limits one search of the log's index, whose time is quadratic in the number of ids.
const idsPerSearch = 1000

// searchByIDs calls search with pages of ids, while the planner may use the log's index.
func (l *Log) searchByIDs(ctx context.Context, ids []int64, search func(page []int64) error) error {
	if len(ids) == 0 {
		return nil
	}
	if err := l.q.PreferBitmaps(ctx); err != nil {
		return err
	}
	for page := range slices.Chunk(ids, idsPerSearch) {
		if err := search(page); err != nil {
			return err
		}
	}
	return l.q.TuneLookups(ctx)
}
