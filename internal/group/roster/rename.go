package roster

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Rename gives a registered subscriber a new name. If that name has progress too, it is merged into
// the old one first.
func (e Editor) Rename(ctx context.Context, group, name, newName string) error {
	if err := e.Merge(ctx, group, name, group, newName); err != nil {
		return err
	}
	err := e.Queries.MovePeriods(ctx, eventsdb.MovePeriodsParams{Subscriber: name, NewName: newName, NewGroup: group})
	if err != nil {
		return err
	}
	err = e.Queries.AddFormerName(ctx, eventsdb.AddFormerNameParams{Name: name, FormerName: groups.Local(group, name)})
	if err != nil {
		return err
	}
	// A frozen handler may hold an uncommitted receipt under the new name. Renaming a receipt of
	// the same event would wait for that handler.
	if err := e.SettleReceipts(ctx, name, nil); err != nil {
		return err
	}
	return RenameRows(ctx, e.Queries, name, newName)
}

// RenameRows moves a subscriber's rows, except for its periods, to newName, which must be free.
func RenameRows(ctx context.Context, q *eventsdb.Queries, name, newName string) error {
	if err := q.RenameSubscriber(ctx, eventsdb.RenameSubscriberParams{Name: name, NewName: newName}); err != nil {
		return err
	}
	return q.RenameAttempts(ctx, eventsdb.RenameAttemptsParams{Name: name, NewName: newName})
}

// Merge moves all types of the subscriber otherName to the registered subscriber name, and retires
// the former. It does nothing if otherName is neither registered nor awaited.
func (e Editor) Merge(ctx context.Context, group, name, otherGroup, otherName string) error {
	s, err := readState(ctx, e.Queries, otherGroup)
	other, found := s.records[otherName]
	if err != nil || !found {
		return err
	}
	if group == "" || otherGroup == "" {
		if err := e.ConvertStopped(ctx); err != nil {
			return err
		}
	}
	s, err = readState(ctx, e.Queries, group)
	if err != nil {
		return err
	}
	kept := s.find(name)
	merged := kept.merged(other)

	if err := e.Queries.EndRegistration(ctx, []int64{kept.registration, other.registration}); err != nil {
		return err
	}
	uncounted := make(map[string]int64)
	queue := slices.Concat(queueWaiting(kept, merged.types, uncounted), queueWaiting(other, merged.types, uncounted))
	if err := e.finish(ctx, queue...); err != nil {
		return err
	}

	both := changes{{other, other.withTypes([]string{}, nil)}, {kept, merged}}
	everything := moves{{otherName, name, periods.NewSet([]string{"*"}, nil), declared}}
	if err := e.move(ctx, both, everything, true); err != nil {
		return err
	}
	if err := e.Queries.InheritSettings(ctx, eventsdb.InheritSettingsParams{Name: name, Merged: otherName}); err != nil {
		return err
	}
	if err := e.retire(ctx, otherName); err != nil || kept.hasUnknownTypes() {
		return err
	}
	if err := periods.MarkServed(ctx, e.Queries, kept.periods, merged.types); err != nil {
		return err
	}
	if err := e.saveTypes(ctx, merged, false); err != nil || merged.status == active {
		return err
	}
	return e.Queries.SetMissing(ctx, []string{name})
}

// retire removes a subscriber that has handed all its events over. Its history ends with a row
// without types, which tells package delivery that no event was given up.
func (e Editor) retire(ctx context.Context, name string) error {
	err := e.Queries.SaveSubscriber(ctx, eventsdb.SaveSubscriberParams{Name: name, Types: []string{}, Patterns: []string{}})
	if err != nil {
		return err
	}
	if err := e.Queries.RecordServed(ctx, name); err != nil {
		return err
	}
	if err := e.Queries.ForgetSubscriber(ctx, name); err != nil {
		return err
	}
	return e.Queries.ForgetPeriods(ctx, name)
}

// retirements returns the retired subscribers that have had one of the given subscriber's names.
func (e Editor) retirements(ctx context.Context, name string) ([]eventsdb.RetirementsRow, error) {
	access, err := e.Queries.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return nil, err
	}
	return e.Queries.Retirements(ctx, name)
}

// handledByRetired returns those of ids that a retired subscriber has handled under one of the
// given subscriber's names.
func (e Editor) handledByRetired(ctx context.Context, name string, ids []int64) (map[int64]bool, error) {
	retirements, err := e.retirements(ctx, name)
	handled := make(map[int64]bool)
	for _, retired := range retirements {
		p := eventsdb.ProgressOfParams{Subscriber: name, HistoryOf: retired.Subscriber, RetiredAt: retired.ForgottenAt, Ids: ids}
		rows, err := e.Queries.ProgressOf(ctx, p)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			if periods.Matches(row.TypesThen, row.EventType) {
				handled[row.ID] = true
			}
		}
	}
	return handled, err
}
