package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// roster has the subscribers of an outbox, and reads events on their behalf. It lives for one
// transaction.
type roster struct {
	q       *eventsdb.Queries
	members []*member // by name
	// hasRowInRetry says that the row of some event is in retry. Only the unnamed group obeys those.
	hasRowInRetry bool
	// namedGroupOnly says that the roster is cut down to one named group.
	namedGroupOnly bool
}

// member is a registered subscriber, or a name that only owed rows have.
type member struct {
	eventsdb.KnownSubscribersRow
	missing bool // its group runs without it, or did so last
	// checkpoint has the ids at which it can have unread events, in rising order; nil: all.
	checkpoint []span
}

// withRoster reads the roster and runs do, both in the snapshot of [withSnapshot].
func withRoster(ctx context.Context, db DB, fn func(*roster) error) error {
	return withReadTx(ctx, db, func(q *eventsdb.Queries) error {
		r, err := readRoster(ctx, q)
		if err != nil {
			return err
		}
		return fn(r)
	})
}

// withReadTx runs do in one snapshot, so that an event that moves on meanwhile is in one state.
// It ends with a rollback, which gives a caller's transaction its planner settings back.
func withReadTx(ctx context.Context, db DB, fn func(*eventsdb.Queries) error) error {
	kind := pgsession.Reading // a snapshot would bypass the Begin of a service's own type
	switch db.(type) {
	case *pgx.Conn, *pgxpool.Conn, *pgxpool.Pool:
		kind = pgsession.Snapshot
	}
	tx, err := pgsession.Begin(ctx, db, kind)
	if err != nil {
		return err
	}
	err = fn(queries(tx))
	finishCtx, cancel := withGracePeriod(ctx, finishTimeout)
	defer cancel()
	return cmp.Or(err, tx.Rollback(finishCtx))
}

// readRoster also sets up the planner for the rest of q's transaction.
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
	groupRunning := make(map[string]bool) // by group: workers of schema 15 do not write missing_since
	for _, row := range rows {
		groupRunning[row.GroupName] = groupRunning[row.GroupName] || row.Served
	}
	r := &roster{q: q, hasRowInRetry: len(inRetry) > 0}
	for _, row := range rows {
		if row.Served && row.MissingSince.Valid && row.GroupName == "" { // back in such a worker, which sets no bits
			row.Since.InfinityModifier = pgtype.Infinity
		}
		r.members = append(r.members, &member{
			KnownSubscribersRow: row,
			missing:             row.Registered && !row.Served && (row.MissingSince.Valid || groupRunning[row.GroupName]),
		})
	}
	return r, nil
}

// member returns the member with a name, which must be there.
func (r *roster) member(name string) *member {
	return r.members[slices.IndexFunc(r.members, func(m *member) bool { return m.Name == name })]
}

// membersWhere returns the members that pass a test.
func (r *roster) membersWhere(keep func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m *member) bool { return !keep(m) })
}

// forGroup returns the roster as one group sees it. Events that nobody subscribes to concern all.
func (r *roster) forGroup(group string) *roster {
	return &roster{r.q, r.membersWhere(func(m *member) bool { return m.GroupName == group || m.Name == "" }), r.hasRowInRetry && group == "", group != ""}
}

// loneSubscriber returns the unnamed group's only subscriber, whose failures are in the rows of the events.
// It returns "" if that group has none or several. Missing subscribers do not count.
func (r *roster) loneSubscriber() string {
	if present := r.membersWhere((*member).usesEventRow); len(present) == 1 {
		return present[0].Name
	}
	return ""
}

// isOnlySubscriber reports whether a subscriber is the lone one, and no named group is beside it.
func (r *roster) isOnlySubscriber(name string) bool {
	return name != "" && name == r.loneSubscriber() && !slices.ContainsFunc(r.members, func(m *member) bool { return m.GroupName != "" })
}

// usesEventRow reports whether the retry columns of an event's own row hold for the subscriber.
func (m *member) usesEventRow() bool { return m.Registered && m.GroupName == "" && !m.missing }

// isFormer reports whether the subscriber is missing from the unnamed group. Nothing waits for it.
func (m *member) isFormer() bool { return m.GroupName == "" && m.missing }

// needsMark reports whether an event is recent enough for the subscriber's bit to count.
func (m *member) needsMark(publishedAt pgtype.Timestamptz) bool {
	switch {
	case !m.Registered:
		return false
	case !publishedAt.Valid, m.Since.InfinityModifier == pgtype.NegativeInfinity:
		return true
	}
	return m.Since.InfinityModifier == pgtype.Finite && !publishedAt.Time.Before(m.Since.Time)
}
