package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin/internal/transaction"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// roster is the list of an outbox's subscribers, loaded at the start of a transaction. The state of
// an event depends on its subscribers, so the code that reads and counts events is written as
// methods of roster. A roster is valid only within its transaction.
type roster struct {
	q       *eventsdb.Queries
	members []*member // sorted by name
	// hasRowInRetry is true if some event is retrying according to the retry columns of
	// events.outbox. Only the unnamed group uses those columns.
	hasRowInRetry bool
	// namedGroupOnly is true if the roster is restricted to one named group.
	namedGroupOnly bool
}

// member is a subscriber in the roster. It is either registered, or its name appears only in
// events.outbox_owed, the table of each subscriber's retries, dead letters and replays. That table
// lists events without a subscriber under the empty name.
type member struct {
	// In this row, Served means that a running worker serves the subscriber. Owed means that it has
	// rows in events.outbox_owed other than dead letters, and Onward that one of them also covers
	// the later events of its aggregate.
	eventsdb.KnownSubscribersRow
	// missing is true if the subscriber is registered, but its group's current or most recent
	// workers do not run it.
	missing bool
	// checkpoint lists the id ranges that can contain events which the subscriber has not
	// processed, in ascending order. If it is nil, any id can.
	checkpoint []span
}

// withRoster loads the roster and passes it to fn, inside the transaction of [transaction.Read].
func withRoster(ctx context.Context, db transaction.DB, fn func(*roster) error) error {
	return transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		r, err := readRoster(ctx, q)
		if err != nil {
			return err
		}
		return fn(r)
	})
}

// readRoster loads the subscribers. It also tunes the planner for index lookups, for the rest of
// q's transaction.
func readRoster(ctx context.Context, q *eventsdb.Queries) (*roster, error) {
	if err := q.TuneLookups(ctx); err != nil {
		return nil, err
	}
	inRetry, err := q.RowsInRetry(ctx, 1)
	if err != nil {
		return nil, err
	}
	rows, err := q.KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		return nil, fmt.Errorf("read the subscribers: %w", err)
	}

	// Workers built for schema version 15 do not write missing_since. So a subscriber also counts
	// as missing if no worker serves it while its group is running.
	groupRunning := make(map[string]bool)
	for _, row := range rows {
		groupRunning[row.GroupName] = groupRunning[row.GroupName] || row.Served
	}

	r := &roster{q: q, hasRowInRetry: len(inRetry) > 0}
	for _, row := range rows {
		if row.Served && row.MissingSince.Valid && row.GroupName == "" {
			// missing_since was not cleared, so the worker that now serves the subscriber is built
			// for schema version 15. Such a worker does not record progress in events.outbox_mark,
			// so only unpublished events count as outstanding.
			row.Since.InfinityModifier = pgtype.Infinity
		}
		r.members = append(r.members, &member{
			KnownSubscribersRow: row,
			missing:             row.Registered && !row.Served && (row.MissingSince.Valid || groupRunning[row.GroupName]),
		})
	}
	return r, nil
}

// member returns the subscriber with the given name. It panics if there is none.
func (r *roster) member(name string) *member {
	return r.members[slices.IndexFunc(r.members, func(m *member) bool { return m.Name == name })]
}

// membersWhere returns a new slice of the members for which keep returns true.
func (r *roster) membersWhere(keep func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m *member) bool { return !keep(m) })
}

// forGroup returns the roster restricted to one group. It keeps the member with the empty name,
// because events without a subscriber concern every group.
func (r *roster) forGroup(group string) *roster {
	return &roster{
		q:              r.q,
		members:        r.membersWhere(func(m *member) bool { return m.GroupName == group || m.Name == "" }),
		hasRowInRetry:  r.hasRowInRetry && group == "",
		namedGroupOnly: group != "",
	}
}

// loneSubscriber returns the name of the unnamed group's only subscriber, whose failures are stored
// directly in events.outbox. It returns "" if that group has no subscriber or several. Missing
// subscribers do not count.
func (r *roster) loneSubscriber() string {
	if present := r.membersWhere((*member).usesEventRow); len(present) == 1 {
		return present[0].Name
	}
	return ""
}

// isOnlySubscriber reports whether name is the only subscriber of the whole outbox: it is the
// result of [roster.loneSubscriber], and there is no named group.
func (r *roster) isOnlySubscriber(name string) bool {
	inNamedGroup := func(m *member) bool { return m.GroupName != "" }
	return name != "" && name == r.loneSubscriber() && !slices.ContainsFunc(r.members, inNamedGroup)
}

// usesEventRow reports whether the retry columns of events.outbox apply to the subscriber.
func (m *member) usesEventRow() bool { return m.Registered && m.GroupName == "" && !m.missing }

// isFormer reports whether the subscriber is missing from the unnamed group. Neither published_at
// nor the archive waits for such a subscriber.
func (m *member) isFormer() bool { return m.GroupName == "" && m.missing }

// needsMark reports whether an event stays outstanding until the subscriber sets its bit in
// events.outbox_mark. That applies to unpublished events, and to those published at or after
// m.Since.
func (m *member) needsMark(publishedAt pgtype.Timestamptz) bool {
	switch {
	case !m.Registered:
		return false
	case !publishedAt.Valid, m.Since.InfinityModifier == pgtype.NegativeInfinity:
		return true
	}
	return m.Since.InfinityModifier == pgtype.Finite && !publishedAt.Time.Before(m.Since.Time)
}
