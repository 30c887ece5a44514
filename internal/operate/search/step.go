// Package search tests payloads against conditions. Payloads have no index, so each [Step] is
// bounded in events and in time.
package search

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Limits bounds one step of a search. The step ends at whichever limit it reaches first.
type Limits struct {
	Events  int64
	Timeout time.Duration
}

// maxSearchBatch is the most events that a [states.Source] reads between two checks of [Limits].
const maxSearchBatch = 4000

// Query holds the conditions that inspect.Scan tests payloads against. An event must match every
// field that is set.
//
// Query is separate from inspect.Filter because searched values can be personal data: the audit
// record of an action stores its filter, out of the reach of an erasure. To act on the result of a
// search, pass the ids to inspect.Choose.
type Query struct {
	// CorrelationID must equal the metadata.correlation_id of the event's envelope.
	CorrelationID string
	// Data holds up to 16 conditions of the form PATH=VALUE, such as "customer.id=17".
	//
	// A path starts at the envelope's data, or at the root of a payload that is not an envelope.
	// Quote a field name that contains a dot. An array matches if one of its elements does. The
	// value 17 matches both the number and the string, while "17" in quotes matches only the
	// string.
	Data []string
}

// IsZero reports whether q has no conditions.
func (q Query) IsZero() bool { return q.CorrelationID == "" && len(q.Data) == 0 }

// Validate returns an error if q is malformed. The error never quotes the searched values.
func (q Query) Validate() error {
	if !pgvalue.IsText(q.CorrelationID) {
		return errors.New("a correlation id must be UTF-8 text without NUL")
	}
	_, _, err := CompileConditions(q.Data)
	return err
}

// Result is what one or more steps have found.
type Result struct {
	// Events holds the matching events, without payloads.
	Events []states.Event
	// Next is the [states.Page].After that continues the scan, or nil if no event is left.
	Next *int64
	// Searched counts the events whose payloads were searched, whether they match or not.
	Searched int64
	// Reached is when the last searched event occurred. It is nil if no event was searched, or if
	// that time is infinite.
	Reached *time.Time
}

// Step is the state of a search within one transaction.
type Step struct {
	Roster *states.Roster
	Filter states.Filter
	Query  Query
	Page   states.Page
	Limits Limits

	Result Result
	lastID int64 // the id of the last searched event
}

// Run searches batches of events, until none is left or a limit is reached.
func (s *Step) Run(ctx context.Context) error {
	sources, err := s.candidates(ctx)
	if err != nil {
		return err
	}

	pageSpan := s.Page.Span()
	m := states.NewMerger(sources, pageSpan, math.MaxInt64)
	deadline := time.Now().Add(s.Limits.Timeout)
	for size := int64(states.FirstScanSize); !m.Done(); size = min(2*size, maxSearchBatch) {
		ids, err := m.Next(ctx, min(size, s.Limits.Events-s.Result.Searched))
		if err != nil {
			return err
		}
		ids = states.InScanOrder(pageSpan, states.SortedUnique(ids))
		// Give the batch at least a quarter of the timeout, even if finding the ids or a slow
		// network has used up the step's time.
		searched, err := s.searchBatch(ctx, ids, max(time.Until(deadline), s.Limits.Timeout/4))
		if err != nil {
			return err
		}

		s.Result.Searched += int64(searched)
		if searched > 0 {
			s.lastID = ids[searched-1]
		}
		if searched < len(ids) {
			s.Result.Next = new(s.lastID)
			return s.readReached(ctx)
		}
		if s.full() || s.Result.Searched >= s.Limits.Events || !time.Now().Before(deadline) {
			break
		}
	}
	s.Result.Next = m.Position()
	return s.readReached(ctx)
}

func (s *Step) full() bool { return len(s.Result.Events) == s.Page.Limit }

// candidates returns the index scans that find the ids of the events to search. They apply only the
// filter conditions that an index supports. With the other conditions, a scan could read any number
// of rows to find one match.
func (s *Step) candidates(ctx context.Context) ([]states.Source, error) {
	r := s.Roster
	return r.PerAggregateType(ctx, s.Filter, func(ctx context.Context, f states.Filter) ([]states.Source, error) {
		switch {
		case f.AggregateID.Valid:
			return []states.Source{r.RowSource(states.Filter{
				AggregateType: f.AggregateType,
				AggregateID:   f.AggregateID,
			}, states.All)}, nil
		case f.State == states.Published, f.State == states.All && f.Subscriber == "":
			return []states.Source{r.RowSource(states.Filter{}, states.All)}, nil
		}
		return r.Sources(ctx, states.Filter{State: f.State, Subscriber: f.Subscriber})
	})
}

// searchBatch adds the matches among ids to the result. It returns how many of the ids it searched
// before the timeout expired or the page was full.
func (s *Step) searchBatch(ctx context.Context, ids []int64, timeout time.Duration) (int, error) {
	tested, err := s.testPayloads(ctx, ids, timeout)
	if err != nil {
		return 0, fmt.Errorf("read payloads: %w", err)
	}
	ids = ids[:tested.Tested]
	matches, err := s.Roster.Matching(ctx, s.Filter, tested.Ids)
	if err != nil {
		return 0, err
	}

	for _, e := range states.InScanOrder(s.Page.Span(), matches) {
		position := slices.Index(ids, e.ID)
		if position < 0 {
			// The server's clock jumped back, so it resumed testing payloads after the timeout had
			// made it skip some. Leave this event to the next step.
			break
		}
		s.Result.Events = append(s.Result.Events, e)
		if s.full() {
			return position + 1, nil
		}
	}
	return len(ids), nil
}

// testPayloads evaluates the query in the database for each of ids, until the timeout expires.
func (s *Step) testPayloads(ctx context.Context, ids []int64, timeout time.Duration) (eventsdb.SearchPayloadsRow, error) {
	predicate, variables, err := CompileConditions(s.Query.Data)
	if err != nil {
		return eventsdb.SearchPayloadsRow{}, err
	}
	return s.Roster.Queries.SearchPayloads(ctx, eventsdb.SearchPayloadsParams{
		Ids:           ids,
		TimeoutUs:     timeout.Microseconds(),
		Published:     s.Filter.State == states.Published,
		EventType:     pgvalue.TextOrNil(s.Filter.EventType),
		AggregateType: pgvalue.TextOrNil(s.Filter.AggregateType),
		OlderThanUs:   pgvalue.MicrosecondsOrNil(s.Filter.OlderThan),
		NewerThanUs:   pgvalue.MicrosecondsOrNil(s.Filter.NewerThan),
		CorrelationID: pgvalue.TextOrNil(s.Query.CorrelationID),
		Predicate:     pgvalue.TextOrNil(predicate),
		Variables:     variables,
	})
}

// readReached fills in s.Result.Reached.
func (s *Step) readReached(ctx context.Context) error {
	if s.Result.Searched == 0 {
		return nil
	}
	rows, err := s.Roster.Queries.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: []int64{s.lastID}})
	if len(rows) > 0 {
		s.Result.Reached = pgvalue.FiniteOrNil(rows[0].OccurredAt)
	}
	return err
}
