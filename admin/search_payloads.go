package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
)

// Query holds the conditions that [Search] tests payloads against. An event must match every field
// that is set.
//
// Query is separate from [Filter] because searched values can be personal data: the audit record of
// an action stores its filter, out of the reach of [Erase]. To act on the result of a search, pass
// the ids to [Choose].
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
	if !isText(q.CorrelationID) {
		return errors.New("a correlation id must be UTF-8 text without NUL")
	}
	_, _, err := compileConditions(q.Data)
	return err
}

// SearchResult is the result of one step of a search.
type SearchResult struct {
	// Listing holds the matches. Its Next is nil when no event is left to search.
	Listing
	// Searched counts the events that this step has searched, whether they match or not.
	Searched int64
	// Reached is when the last searched event occurred. It is nil if no event was searched, or if
	// that time is infinite.
	Reached *time.Time
}

// stepLimits bounds one step of a search. The step ends at whichever limit it reaches first.
type stepLimits struct {
	events  int64
	timeout time.Duration
}

// maxSearchBatch is the most events that an [idSource] reads between two checks of [stepLimits].
const maxSearchBatch = 4000

// Search runs one step of a search for the events that match both f and q, and returns them without
// payloads. Here, f.State defaults to [All].
//
// Payloads are not indexed, so each step is bounded. It ends when the page is full, after about
// 100,000 events, or after 300 ms plus the time to finish the current payload. To continue, pass
// the result's Next as [Page].After.
func Search(ctx context.Context, db DB, f Filter, q Query, p Page) (SearchResult, error) {
	return searchWithin(ctx, db, f, q, p, stepLimits{events: 100_000, timeout: 300 * time.Millisecond})
}

// searchWithin is [Search] with explicit limits, which tests lower.
func searchWithin(ctx context.Context, db DB, f Filter, q Query, p Page, limits stepLimits) (_ SearchResult, err error) {
	defer wrapError(&err, "search events")
	if err := errors.Join(f.Validate(), q.Validate(), p.validate()); err != nil {
		return SearchResult{}, err
	}

	f.State = cmp.Or(f.State, All)
	step := &searchStep{query: q, page: p, limits: limits}
	step.result.Events = []Event{}
	err = withRoster(ctx, db, func(r *roster) (err error) {
		step.roster = r
		step.filter, err = r.normalize(ctx, f)
		if err != nil {
			return err
		}
		if err := step.run(ctx); err != nil {
			return err
		}
		if err := step.readReached(ctx); err != nil {
			return err
		}
		return r.completePage(ctx, f, p, step.result.Events)
	})
	return step.result, err
}

// searchStep is the state of one call of [Search].
type searchStep struct {
	roster *roster
	filter Filter
	query  Query
	page   Page
	limits stepLimits

	result SearchResult
	lastID int64 // the id of the last searched event
}

// run searches batches of events, until none is left or a limit is reached.
func (s *searchStep) run(ctx context.Context) error {
	sources, err := s.candidates(ctx)
	if err != nil {
		return err
	}

	pageSpan := s.page.span()
	m := newMerger(sources, pageSpan, math.MaxInt64)
	deadline := time.Now().Add(s.limits.timeout)
	for size := int64(firstScanSize); !m.done(); size = min(2*size, maxSearchBatch) {
		ids, err := m.next(ctx, min(size, s.limits.events-s.result.Searched))
		if err != nil {
			return err
		}
		ids = inScanOrder(pageSpan, sortedUnique(ids))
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
			return nil
		}
		if s.full() || s.result.Searched >= s.limits.events || !time.Now().Before(deadline) {
			break
		}
	}
	s.result.Next = m.position()
	return nil
}

func (s *searchStep) full() bool { return len(s.result.Events) == s.page.Limit }

// candidates returns the index scans that find the ids of the events to search. They apply only the
// filter conditions that an index supports. With the other conditions, a scan could read any number
// of rows to find one match.
func (s *searchStep) candidates(ctx context.Context) ([]idSource, error) {
	r := s.roster
	return r.perAggregateType(ctx, s.filter, func(ctx context.Context, f Filter) ([]idSource, error) {
		switch {
		case f.AggregateID.Valid:
			return []idSource{r.rowSource(Filter{
				AggregateType: f.AggregateType,
				AggregateID:   f.AggregateID,
			}, All)}, nil
		case f.State == Published, f.State == All && f.Subscriber == "":
			return []idSource{r.rowSource(Filter{}, All)}, nil
		}
		return r.sources(ctx, Filter{State: f.State, Subscriber: f.Subscriber})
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
	matches, err := s.roster.matching(ctx, s.filter, tested.Ids)
	if err != nil {
		return 0, err
	}

	for _, e := range inScanOrder(s.page.span(), matches) {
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
	return s.roster.q.SearchPayloads(ctx, eventsdb.SearchPayloadsParams{
		Ids:           ids,
		TimeoutUs:     timeout.Microseconds(),
		Published:     s.filter.State == Published,
		EventType:     textOrNil(s.filter.EventType),
		AggregateType: textOrNil(s.filter.AggregateType),
		OlderThanUs:   microsecondsOrNil(s.filter.OlderThan),
		NewerThanUs:   microsecondsOrNil(s.filter.NewerThan),
		CorrelationID: textOrNil(s.query.CorrelationID),
		Predicate:     textOrNil(predicate),
		Variables:     variables,
	})
}

// readReached fills in [SearchResult].Reached.
func (s *searchStep) readReached(ctx context.Context) error {
	if s.result.Searched == 0 {
		return nil
	}
	rows, err := s.roster.q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: []int64{s.lastID}})
	if len(rows) > 0 {
		s.result.Reached = finiteOrNil(rows[0].OccurredAt)
	}
	return err
}
