package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/admin/internal/pgvalue"
	"github.com/outbox/outbox/admin/internal/states"
	"github.com/outbox/outbox/db/eventsdb"
)

// stepLimits bounds one step of a search. The step ends at whichever limit it reaches first.
type stepLimits struct {
	events  int64
	timeout time.Duration
}

// maxSearchBatch is the most events that an [states.Source] reads between two checks of [stepLimits].
const maxSearchBatch = 4000

// searchQuery holds the conditions on payloads. It converts from admin.Query.
type searchQuery struct {
	CorrelationID string
	Data          []string
}

// searchResult is what one step has found. admin.SearchResult documents the fields.
type searchResult struct {
	Events   []states.Event
	Next     *int64
	Searched int64
	Reached  *time.Time
}

// searchStep is the state of one call of [Search].
type searchStep struct {
	roster *states.Roster
	filter states.Filter
	query  searchQuery
	page   states.Page
	limits stepLimits

	result searchResult
	lastID int64 // the id of the last searched event
}

// run searches batches of events, until none is left or a limit is reached.
func (s *searchStep) run(ctx context.Context) error {
	sources, err := s.candidates(ctx)
	if err != nil {
		return err
	}

	pageSpan := s.page.Span()
	m := states.NewMerger(sources, pageSpan, math.MaxInt64)
	deadline := time.Now().Add(s.limits.timeout)
	for size := int64(states.FirstScanSize); !m.Done(); size = min(2*size, maxSearchBatch) {
		ids, err := m.Next(ctx, min(size, s.limits.events-s.result.Searched))
		if err != nil {
			return err
		}
		ids = states.InScanOrder(pageSpan, states.SortedUnique(ids))
		// Give the batch at least a quarter of the timeout, even if finding the ids or a slow
		// network has used up the step's time.
		searched, err := s.searchBatch(ctx, ids, max(time.Until(deadline), s.limits.timeout/4))
		if err != nil {
			return err
		}

		s.result.Searched += int64(searched)
		if searched > 0 {
			s.lastID = ids[searched-1]
		}
		if searched < len(ids) {
			s.result.Next = new(s.lastID)
			return s.readReached(ctx)
		}
		if s.full() || s.result.Searched >= s.limits.events || !time.Now().Before(deadline) {
			break
		}
	}
	s.result.Next = m.Position()
	return s.readReached(ctx)
}

func (s *searchStep) full() bool { return len(s.result.Events) == s.page.Limit }

// candidates returns the index scans that find the ids of the events to search. They apply only the
// filter conditions that an index supports. With the other conditions, a scan could read any number
// of rows to find one match.
func (s *searchStep) candidates(ctx context.Context) ([]states.Source, error) {
	r := s.roster
	return r.PerAggregateType(ctx, s.filter, func(ctx context.Context, f states.Filter) ([]states.Source, error) {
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
func (s *searchStep) searchBatch(ctx context.Context, ids []int64, timeout time.Duration) (int, error) {
	tested, err := s.testPayloads(ctx, ids, timeout)
	if err != nil {
		return 0, fmt.Errorf("read payloads: %w", err)
	}
	ids = ids[:tested.Tested]
	matches, err := s.roster.Matching(ctx, s.filter, tested.Ids)
	if err != nil {
		return 0, err
	}

	for _, e := range states.InScanOrder(s.page.Span(), matches) {
		position := slices.Index(ids, e.ID)
		if position < 0 {
			// The server's clock jumped back, so it resumed testing payloads after the timeout had
			// made it skip some. Leave this event to the next step.
			break
		}
		s.result.Events = append(s.result.Events, e)
		if s.full() {
			return position + 1, nil
		}
	}
	return len(ids), nil
}

// testPayloads evaluates the query in the database for each of ids, until the timeout expires.
func (s *searchStep) testPayloads(ctx context.Context, ids []int64, timeout time.Duration) (eventsdb.SearchPayloadsRow, error) {
	predicate, variables, err := compileConditions(s.query.Data)
	if err != nil {
		return eventsdb.SearchPayloadsRow{}, err
	}
	return s.roster.Queries.SearchPayloads(ctx, eventsdb.SearchPayloadsParams{
		Ids:           ids,
		TimeoutUs:     timeout.Microseconds(),
		Published:     s.filter.State == states.Published,
		EventType:     pgvalue.TextOrNil(s.filter.EventType),
		AggregateType: pgvalue.TextOrNil(s.filter.AggregateType),
		OlderThanUs:   pgvalue.MicrosecondsOrNil(s.filter.OlderThan),
		NewerThanUs:   pgvalue.MicrosecondsOrNil(s.filter.NewerThan),
		CorrelationID: pgvalue.TextOrNil(s.query.CorrelationID),
		Predicate:     pgvalue.TextOrNil(predicate),
		Variables:     variables,
	})
}

// readReached fills in s.result.Reached.
func (s *searchStep) readReached(ctx context.Context) error {
	if s.result.Searched == 0 {
		return nil
	}
	rows, err := s.roster.Queries.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: []int64{s.lastID}})
	if len(rows) > 0 {
		s.result.Reached = pgvalue.FiniteOrNil(rows[0].OccurredAt)
	}
	return err
}
