package roster

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// needsConversion reports whether a worker of schema 28 or earlier has left r as a row reader.
func (r record) needsConversion() bool { return r.rowReader && !r.isOwnPoller() }

// inheritsRowFailures reports whether the program is the first to register after a worker without a
// group that recorded no subscribers, and has left failures.
func (t *takeover) inheritsRowFailures(ctx context.Context) (bool, error) {
	registered := func(r record) bool { return r.status != unregistered }
	if t.Group != "" || !t.unpublishedOnly || t.BeginNow || slices.ContainsFunc(slices.Concat(t.state.all(), t.state.others), registered) {
		return false, nil
	}
	var failed []int64
	_, err := scans.RowFailures(scans.Collect(&failed))(ctx, t.Queries, 1)
	return len(failed) > 0, err
}

// Convert makes the unnamed group's row readers ordinary subscribers. The row failures become owed
// rows of the active ones or, if there is none, of the program's subscribers. hooked reserves
// published_at for the group.
func (e Editor) Convert(ctx context.Context, program []Subscriber, hooked bool) error {
	s, err := readState(ctx, e.Queries, "")
	if err != nil {
		return err
	}
	// After this, no late outcome of the former worker can change a row.
	if err := e.Queries.EndRegistration(ctx, []int64{s.registration()}); err != nil {
		return err
	}
	heirs := s.heirs(program)
	var readers []string
	for _, r := range s.all() {
		if r.needsConversion() {
			readers = append(readers, r.name)
		}
	}
	infinity := pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	for _, heir := range heirs {
		if s.has(heir.Name) {
			continue
		}
		readers = append(readers, heir.Name)
		p := eventsdb.AddSubscriberParams{Name: heir.Name, Types: heir.Types, Patterns: heir.Patterns, Since: infinity}
		if err := e.Queries.AddSubscriber(ctx, p); err != nil {
			return err
		}
	}

	names, patterns := flattenPatterns(heirs)
	list := []scans.Scan{scans.RowFailures(func(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
		timeout.Progress(ctx)
		return q.AssignFailures(ctx, eventsdb.AssignFailuresParams{Ids: ids, Wanting: names, WantedTypes: patterns})
	})}
	// The heirs skip the other dead letters. A missing subscriber skips only the adopted ones.
	for _, name := range periods.Union(readers, slices.Collect(s.registeredNames)) {
		isHeir := slices.ContainsFunc(heirs, func(heir Subscriber) bool { return heir.Name == name })
		list = append(list, scans.PassDeadLetters(eventsdb.PassDeadLettersParams{Subscriber: name, AllAdopted: isHeir}))
	}
	if err := e.finish(ctx, list...); err != nil {
		return err
	}

	if hooked {
		if err := e.Queries.SaveGroup(ctx, eventsdb.SaveGroupParams{Stamps: true}); err != nil {
			return err
		}
	}
	for _, name := range readers { // With the last one, a trigger starts the mirror.
		timeout.Progress(ctx)
		if err := e.Queries.BeginNow(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// ConvertStopped is [Editor.Convert] for an operator. Until the group's worker says whether it has
// a hook, published_at is reserved for it, unless another group has reserved it.
func (e Editor) ConvertStopped(ctx context.Context) error {
	s, err := readState(ctx, e.Queries, "")
	if err != nil || !slices.ContainsFunc(s.all(), record.needsConversion) {
		return err
	}
	return e.Convert(ctx, nil, len(s.hooked) == 0)
}

// heirs returns the subscribers that get the row failures, with the types that they had or get.
func (s state) heirs(program []Subscriber) (heirs []Subscriber) {
	for _, r := range s.all() {
		if !r.needsConversion() || r.status != active {
			continue
		}
		types := r.types
		if i := slices.IndexFunc(program, func(sub Subscriber) bool { return sub.Name == r.name }); i >= 0 {
			types = periods.Union(types, program[i].Types)
		} else if r.hasUnknownTypes() {
			types = []string{"*"}
		}
		heirs = append(heirs, Subscriber{Name: r.name, Patterns: periods.Patterns(types)})
	}
	if len(heirs) == 0 {
		return program
	}
	return heirs
}

// registeredNames yields the names of the group's registered subscribers, except for the poller.
func (s state) registeredNames(yield func(string) bool) {
	for _, r := range s.all() {
		if r.status != unregistered && !r.isOwnPoller() && !yield(r.name) {
			return
		}
	}
}
