package roster

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Rename gives a subscriber of a group a new name. If that name has progress too, the two merge.
func (e Editor) Rename(ctx context.Context, group, name, newName string) error {
	s, err := readSnapshot(ctx, e.Queries, group)
	if err != nil {
		return err
	}
	if !s.has(name) { // Only a canary has had the old name.
		return e.Merge(ctx, group, newName, group, name)
	}
	if err := e.Merge(ctx, group, name, group, newName); err != nil {
		return err
	}
	err = e.Queries.MovePeriods(ctx, eventsdb.MovePeriodsParams{Subscriber: name, NewName: newName, NewGroup: group})
	if err != nil {
		return err
	}
	err = e.Queries.AddFormerName(ctx, eventsdb.AddFormerNameParams{Name: name, FormerName: groups.Local(group, name)})
	if err != nil {
		return err
	}
	// A frozen handler may hold an uncommitted receipt under the new name. Renaming a receipt of
	// the same event would wait for that handler.
	if err := e.settleReceipts(ctx, name, []string{}); err != nil {
		return err
	}
	return RenameRows(ctx, e.Queries, name, newName)
}

// RenameRows moves a subscriber's rows, except for its periods, to newName, which must be free. It
// updates the history of attempts only if the role has the privilege, so that a role with the
// grants of schema version 15 can still rename.
func RenameRows(ctx context.Context, q *eventsdb.Queries, name, newName string) error {
	if err := q.RenameSubscriber(ctx, eventsdb.RenameSubscriberParams{Name: name, NewName: newName}); err != nil {
		return err
	}
	if allowed, err := q.MayRenameAttempts(ctx); err != nil || !allowed {
		return err
	}
	return q.RenameAttempts(ctx, eventsdb.RenameAttemptsParams{Name: name, NewName: newName})
}

// Merge moves all types of the subscriber other to the registered subscriber name, and removes
// other. It does nothing if other is neither registered nor awaited.
func (e Editor) Merge(ctx context.Context, group, name, otherGroup, other string) error {
	s, err := readSnapshot(ctx, e.Queries, group, otherGroup)
	if err != nil || !s.has(other) && len(s.periods[other]) == 0 {
		return err
	}
	kept, _ := s.subscriber(name)
	merged, _ := s.subscriber(other)
	types := periods.Union(kept.Types, merged.Types)
	for _, period := range s.periods[other] {
		types = periods.Union(types, period.Waiting().Include)
	}

	for _, row := range []eventsdb.RosterSubscribersRow{kept, merged} {
		if err := e.Queries.EndRegistration(ctx, row.Registration); err != nil {
			return err
		}
	}
	if group == "" || otherGroup == "" {
		for position := allFailures(); !position.done; {
			if err := e.assignFailures(ctx, s.heirsOf(types), position); err != nil {
				return err
			}
		}
	}
	for _, period := range slices.Concat(s.periods[name], s.periods[other]) {
		for search := periods.NewSearch(); period.HasEventsFor(types) && !search.Done; {
			if _, err := e.oweSkipped(ctx, search, period, types); err != nil {
				return err
			}
		}
	}

	parties := []party{
		{name: other, before: periods.Types(merged.Patterns), after: []string{}},
		{name: name, before: periods.Types(kept.Patterns), after: types, inherits: true},
	}
	if err := e.move(ctx, parties, []move{{other, name, periods.NewSet([]string{"*"}, nil)}}); err != nil {
		return err
	}
	if err := e.Queries.InheritSettings(ctx, eventsdb.InheritSettingsParams{Name: name, Merged: other}); err != nil {
		return err
	}
	if err := e.retire(ctx, other); err != nil {
		return err
	}
	if kept.Types == nil { // Workers of schema version 15 record no types.
		return nil
	}
	if err := e.retype(ctx, s, release{}, name, types); err != nil {
		return err
	}
	if kept.Missing && (merged.Missing || !s.has(other)) {
		return e.Queries.SetMissing(ctx, []string{name})
	}
	return nil
}

// retire removes a subscriber that has handed all its events over. Its history ends with a row
// without types, which tells package admin that no event was given up.
func (e Editor) retire(ctx context.Context, name string) error {
	err := e.Queries.SetTypes(ctx, eventsdb.SetTypesParams{Name: name, Types: []string{}, Patterns: []string{}})
	if err != nil {
		return err
	}
	if err := e.Queries.ForgetSubscriber(ctx, name); err != nil {
		return err
	}
	return e.Queries.ForgetPeriods(ctx, name)
}

// handledByRetired returns those of ids that a retired subscriber has handled under one of the
// given subscriber's names.
func (e Editor) handledByRetired(ctx context.Context, name string, ids []int64) (map[int64]bool, error) {
	retirements, err := e.Queries.Retirements(ctx, name)
	handled := make(map[int64]bool)
	for _, retired := range retirements {
		for page := range e.pages(ids) {
			p := eventsdb.StandingsParams{Subscriber: name, HistoryOf: retired.Subscriber, RetiredAt: retired.ForgottenAt, Ids: page}
			rows, err := e.Queries.Standings(ctx, p)
			if err != nil {
				return nil, err
			}
			for _, row := range rows {
				if periods.Matches(row.TypesThen, row.EventType) {
					handled[row.ID] = true
				}
			}
		}
	}
	return handled, err
}
