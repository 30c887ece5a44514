package inspect

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// LookAtMost limits how many events each index scan examines in one step of a list, so that the
// step's snapshot is brief however large the table is.
const LookAtMost = 50_000

// searchLimits bounds one step of a search, which reads payloads.
var searchLimits = search.Limits{Events: 100_000, Timeout: 300 * time.Millisecond}

// Listing is one page of events.
type Listing = search.Result

// Scan asks for one page of the events that match both Filter and Query.
type Scan struct {
	// Filter's State defaults to [states.All] if Query has a condition.
	Filter Filter
	Query  search.Query
	Page   states.Page
	// SkipWithdrawn leaves out the dead letters that an operator has withdrawn.
	SkipWithdrawn bool
	// Continue gets the result so far before each further step, and ends the scan by returning
	// false. It must not be nil.
	Continue func(Listing) bool
}

// Fill reads until the page is full or the table ends, in steps that each have their own
// transaction. After an error it returns the result of the completed steps. If there were any, its
// Next continues the scan.
func (s Scan) Fill(ctx context.Context, db transaction.DB) (l Listing, err error) {
	defer errtext.Wrap(&err, "list events")
	if err := errors.Join(s.Filter.Validate(), s.Query.Validate(), s.Page.Validate()); err != nil {
		return l, err
	}
	l.Events = []states.Event{}
	for {
		step, err := s.step(ctx, db, searchLimits)
		if err != nil {
			return l, err
		}
		l.Events = append(l.Events, step.Events...)
		l.Next = step.Next
		l.Searched += step.Searched
		l.Reached = cmp.Or(step.Reached, l.Reached)

		s.Page.After = step.Next
		s.Page.Limit -= len(step.Events)
		if step.Next == nil || s.Page.Limit == 0 || !s.Continue(l) {
			return l, nil
		}
	}
}

// List runs only the first step of a [Scan]. It suits hints and suggestions, for which a quick
// answer matters more than a full page.
func List(ctx context.Context, db transaction.DB, f Filter, p states.Page) (Listing, error) {
	return Scan{Filter: f, Page: p, Continue: func(Listing) bool { return false }}.Fill(ctx, db)
}

func (s Scan) step(ctx context.Context, db transaction.DB, limits search.Limits) (l Listing, err error) {
	if !s.Query.IsZero() {
		s.Filter.State = cmp.Or(s.Filter.State, states.All)
	}
	err = WithScan(ctx, db, s.Filter, func(r *states.Roster, filter states.Filter) (err error) {
		filter.SkipWithdrawn = s.SkipWithdrawn
		if s.Query.IsZero() {
			l.Next, err = r.ScanPage(ctx, filter, s.Page, LookAtMost, func(e states.Event) { l.Events = append(l.Events, e) })
		} else {
			step := search.Step{Roster: r, Filter: filter, Query: s.Query, Page: s.Page, Limits: limits}
			err = step.Run(ctx)
			l = step.Result
		}
		if err != nil {
			return err
		}
		return s.complete(ctx, r, l.Events)
	})
	return l, err
}

// complete fills in the aggregate keys and attempt counts of events. If the first step is empty, it
// checks that the filter's subscriber exists, so that a typo does not look like an empty backlog.
func (s Scan) complete(ctx context.Context, r *states.Roster, events []states.Event) error {
	if len(events) == 0 && s.Page.After == nil && s.Filter.Subscriber != "" {
		return CheckSubscriberExists(ctx, r.Queries, s.Filter.Subscriber)
	}
	if err := addAggregateKeys(ctx, r.Queries, events); err != nil {
		return err
	}
	return countAttempts(ctx, r.Queries, events)
}
