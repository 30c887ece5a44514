package states

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Roster is the list of an outbox's subscribers, loaded at the start of a transaction. The state of
// an event depends on its subscribers, so the code that reads and counts events is written as
// methods of Roster. A roster is valid only within its transaction.
type Roster struct {
	Queries *eventsdb.Queries
	Members []*Member // sorted by name
	// Mirrored is true if the retry columns of events.outbox only mirror the owed rows. Otherwise
	// they hold the failures of the row readers: see db/schema/07_retry_columns.sql.
	Mirrored bool
	// hasRowInRetry is true if some event has a row failure that is not a dead letter.
	hasRowInRetry bool
	// firstInRetry holds each aggregate's first such event. It is nil until a state needs it.
	firstInRetry map[aggregate.Ref]int64
	// namedGroupOnly is true if the roster is restricted to one group without row readers.
	namedGroupOnly bool
}

// Member is a subscriber in the roster. It is either registered, or its name appears only in
// events.outbox_owed, the table of each subscriber's retries, dead letters and replays. That table
// lists events without a subscriber under the empty name.
type Member struct {
	// In this row, Served means that a running worker serves the subscriber. Owed means that it has
	// rows in events.outbox_owed other than dead letters, and Onward that one of them also covers
	// the later events of its aggregate.
	eventsdb.KnownSubscribersRow
	// Missing is true if the subscriber is registered, but its group's current or most recent
	// workers do not run it.
	Missing bool
	// checkpoint lists the id ranges that can contain events which the subscriber has not
	// processed, in ascending order. If it is nil, any id can.
	checkpoint []Span
}

// WithRoster loads the roster and passes it to fn, inside the transaction of [transaction.Read].
func WithRoster(ctx context.Context, db transaction.DB, fn func(*Roster) error) error {
	return transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		r, err := ReadRoster(ctx, q)
		if err != nil {
			return err
		}
		return fn(r)
	})
}

// ReadRoster loads the subscribers. It also tunes the planner for index lookups, for the rest of
// q's transaction.
func ReadRoster(ctx context.Context, q *eventsdb.Queries) (*Roster, error) {
	var rows []eventsdb.KnownSubscribersRow
	err := batch.Do(ctx, q.TuneLookups, batch.With(&rows, q.KnownSubscribers, int64(pgnames.SubscriberLock)))
	if err != nil {
		return nil, fmt.Errorf("read the subscribers: %w", err)
	}

	// A subscriber also counts as missing if no worker serves it while its group is running.
	groupRunning := make(map[string]bool)
	for _, row := range rows {
		groupRunning[row.GroupName] = groupRunning[row.GroupName] || row.Served
	}

	r := &Roster{Queries: q}
	for _, row := range rows {
		groupHasStartedWithout := !row.Served && (row.MissingSince.Valid || groupRunning[row.GroupName])
		r.Members = append(r.Members, &Member{
			KnownSubscribersRow: row,
			Missing:             row.Registered && groupHasStartedWithout,
		})
	}
	registered := r.MembersWhere(func(m *Member) bool { return m.Registered })
	r.Mirrored = len(registered) > 0 && !slices.ContainsFunc(registered, (*Member).IsRowReader) // rule:mirror
	if r.Mirrored {
		return r, nil
	}
	inRetry, err := q.RowsInRetry(ctx, 1)
	r.hasRowInRetry = len(inRetry) > 0
	return r, err
}

// Member returns the subscriber with the given name. It panics if there is none.
func (r *Roster) Member(name string) *Member {
	return r.Members[slices.IndexFunc(r.Members, func(m *Member) bool { return m.Name == name })]
}

// MembersWhere returns a new slice of the members for which keep returns true.
func (r *Roster) MembersWhere(keep func(*Member) bool) []*Member {
	return slices.DeleteFunc(slices.Clone(r.Members), func(m *Member) bool { return !keep(m) })
}

func namesOf(members []*Member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	return names
}

// ForGroup returns the roster restricted to one group. It keeps the member with the empty name,
// because events without a subscriber concern every group.
func (r *Roster) ForGroup(group string) *Roster {
	return &Roster{
		Queries:        r.Queries,
		Members:        r.MembersWhere(func(m *Member) bool { return m.GroupName == group || m.Name == "" }),
		Mirrored:       r.Mirrored,
		hasRowInRetry:  r.hasRowInRetry && group == "",
		namedGroupOnly: group != "" || r.Mirrored,
	}
}

// ForSubscriber returns a roster that reads only one subscriber's owed rows. It derives that
// subscriber's deliveries correctly, but not the state of an event as a whole. The empty name
// selects all subscribers.
func (r *Roster) ForSubscriber(name string) *Roster {
	one := *r
	one.Members = r.MembersWhere(func(m *Member) bool { return name == "" || m.Name == name })
	return &one
}

// LoneRowReader returns the name of the only row reader that is not missing, or else "".
func (r *Roster) LoneRowReader() string {
	if present := r.MembersWhere((*Member).usesEventRow); len(present) == 1 {
		return present[0].Name
	}
	return ""
}

// IsOnlySubscriber reports whether name is in the unnamed group, and the outbox's only subscriber.
func (r *Roster) IsOnlySubscriber(name string) bool {
	all := r.MembersWhere(func(m *Member) bool { return m.Registered })
	return len(all) == 1 && all[0].Name == name && all[0].GroupName == ""
}

// IsRowReader reports whether the subscriber's only progress is the event's own row.
func (m *Member) IsRowReader() bool {
	return m.Registered && m.Since.InfinityModifier == pgtype.Infinity
}

// usesEventRow reports whether the retry columns of events.outbox apply to the subscriber.
func (m *Member) usesEventRow() bool { return m.IsRowReader() && !m.Missing }

// needsMark reports whether an event stays outstanding until the subscriber sets its bit in
// events.outbox_mark. That applies to unpublished events, and to those published at or after
// m.Since.
//
// rule:pending
func (m *Member) needsMark(publishedAt pgtype.Timestamptz) bool {
	switch {
	case !m.Registered:
		return false
	case !publishedAt.Valid, m.Since.InfinityModifier == pgtype.NegativeInfinity:
		return true
	}
	return m.Since.InfinityModifier == pgtype.Finite && !publishedAt.Time.Before(m.Since.Time)
}
