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
	// inRetry says that the row of some event is in retry. Only the unnamed group obeys those.
	inRetry bool
	// named says that the roster is cut down to one named group.
	named bool
}

// member is a registered subscriber, or a name that only owed rows have.
type member struct {
	eventsdb.KnownSubscribersRow
	missing bool // its group runs without it, or did so last
	// checkpoint has the ids at which it can have unread events, in rising order; nil: all.
	checkpoint []span
}

// withRoster reads the roster and runs do, both in the snapshot of [withSnapshot].
func withRoster(ctx context.Context, db DB, do func(*roster) error) error {
	return withSnapshot(ctx, db, func(q *eventsdb.Queries) error {
		r, err := readRoster(ctx, q)
		if err != nil {
			return err
		}
		return do(r)
	})
}

// withSnapshot runs do in one snapshot, so that an event that moves on meanwhile is in one state.
// It ends with a rollback, which gives a caller's transaction its planner settings back.
func withSnapshot(ctx context.Context, db DB, do func(*eventsdb.Queries) error) error {
	kind := pgsession.Reading // a snapshot would bypass the Begin of a service's own type
	switch db.(type) {
	case *pgx.Conn, *pgxpool.Conn, *pgxpool.Pool:
		kind = pgsession.Snapshot
	}
	tx, err := pgsession.Begin(ctx, db, kind)
	if err != nil {
		return err
	}
	err = do(queries(tx))
	ending, cancel := outliving(ctx, closing)
	defer cancel()
	return cmp.Or(err, tx.Rollback(ending))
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
	runs := make(map[string]bool) // by group: workers of schema 15 do not write missing_since
	for _, row := range rows {
		runs[row.GroupName] = runs[row.GroupName] || row.Served
	}
	r := &roster{q: q, inRetry: len(inRetry) > 0}
	for _, row := range rows {
		if row.Served && row.MissingSince.Valid && row.GroupName == "" { // back in such a worker, which sets no bits
			row.Since.InfinityModifier = pgtype.Infinity
		}
		r.members = append(r.members, &member{
			KnownSubscribersRow: row,
			missing:             row.Registered && !row.Served && (row.MissingSince.Valid || runs[row.GroupName]),
		})
	}
	return r, nil
}

// member returns the member with a name, which must be there.
func (r *roster) member(name string) *member {
	return r.members[slices.IndexFunc(r.members, func(m *member) bool { return m.Name == name })]
}

// where returns the members that pass a test.
func (r *roster) where(test func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m *member) bool { return !test(m) })
}

// ofGroup returns the roster as one group sees it. Events that nobody subscribes to concern all.
func (r *roster) ofGroup(group string) *roster {
	return &roster{r.q, r.where(func(m *member) bool { return m.GroupName == group || m.Name == "" }), r.inRetry && group == "", group != ""}
}

// lone returns the unnamed group's only subscriber, whose failures are in the rows of the events.
// It returns "" if that group has none or several. Missing subscribers do not count.
func (r *roster) lone() string {
	if present := r.where((*member).obeysRow); len(present) == 1 {
		return present[0].Name
	}
	return ""
}

// alone reports whether a subscriber is the lone one, and no named group is beside it.
func (r *roster) alone(name string) bool {
	return name != "" && name == r.lone() && !slices.ContainsFunc(r.members, func(m *member) bool { return m.GroupName != "" })
}

// obeysRow reports whether the retry columns of an event's own row hold for the subscriber.
func (m *member) obeysRow() bool { return m.Registered && m.GroupName == "" && !m.missing }

// former reports whether the subscriber is missing from the unnamed group. Nothing waits for it.
func (m *member) former() bool { return m.GroupName == "" && m.missing }

// covers reports whether an event is recent enough for the subscriber's bit to count.
func (m *member) covers(publishedAt pgtype.Timestamptz) bool {
	switch {
	case !m.Registered:
		return false
	case !publishedAt.Valid, m.Since.InfinityModifier == pgtype.NegativeInfinity:
		return true
	}
	return m.Since.InfinityModifier == pgtype.Finite && !publishedAt.Time.Before(m.Since.Time)
}
