package states

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Filter is an inspect.Filter whose aggregate name is resolved.
type Filter struct {
	State         State
	AggregateType string
	AggregateID   uuid.NullUUID
	EventType     string
	Subscriber    string
	ErrorContains string
	OlderThan     time.Duration
	NewerThan     time.Duration
	// SkipWithdrawn leaves out the dead letters that an operator has withdrawn.
	SkipWithdrawn bool
}

// Page selects one page of the results of an inspect.Scan.
type Page struct {
	// Limit is the maximum number of events on the page. It must be at least 1.
	Limit int
	// Newest sorts by descending id. By default, the oldest event comes first.
	Newest bool
	// After is the inspect.Listing.Next of the previous page, or nil for the first page.
	After *int64
}

// Validate returns an error if p is malformed.
func (p Page) Validate() error {
	if p.Limit < 1 {
		return fmt.Errorf("the page limit must be at least 1, got %d", p.Limit)
	}
	return nil
}

// scanParams converts f to the parameters of a query that examines up to limit events.
func (f Filter) scanParams(limit int64) eventsdb.LookOldestParams {
	return eventsdb.LookOldestParams{
		State:         string(cmp.Or(f.State.stored(), Unpublished)),
		AggregateType: pgvalue.TextOrNil(f.AggregateType),
		AggregateID:   f.AggregateID,
		EventType:     pgvalue.TextOrNil(f.EventType),
		ErrorContains: pgvalue.TextOrNil(f.ErrorContains),
		OlderThanUs:   pgvalue.MicrosecondsOrNil(f.OlderThan),
		NewerThanUs:   pgvalue.MicrosecondsOrNil(f.NewerThan),
		Most:          limit,
	}
}

// Span returns the range of ids that this page and all later pages cover.
func (p Page) Span() Span {
	s := Span{math.MinInt64, math.MaxInt64, p.Newest}
	if p.After != nil {
		return s.after(*p.After)
	}
	return s
}

func (f Filter) matchesError(text string) bool {
	return f.ErrorContains == "" || strings.Contains(strings.ToLower(text), strings.ToLower(f.ErrorContains))
}

// selects reports whether l meets the conditions of f on its error, its request and its withdrawal.
func (f Filter) selects(l Delivery) bool {
	switch {
	case !f.matchesError(l.LastError):
		return false
	case f.State == InReplay:
		return l.Request.Valid
	case f.State == InWithdrawal:
		return l.Withdrawal != nil
	}
	return l.Withdrawal == nil || !f.SkipWithdrawn
}

// apply reports whether s matches the state, subscriber and error text of f. It returns the event
// with only the matching deliveries. The sources have already checked type, aggregate and age.
func (f Filter) apply(s *Derived) (e Event, matches bool) {
	if f.State == Published {
		return s.Event, f.matchesError(s.LastError)
	}
	if f.State == All && f.Subscriber == "" && f.matchesError(s.LastError) {
		return s.Event, true
	}

	deliveries := s.OutstandingFor(f.Subscriber)
	state := f.State.stored()
	switch worst := s.eventFor(deliveries).State; state {
	case Pending, Waiting, Held:
		// These states match only if they are the event's worst state. Pending includes Waiting.
		isWorst := worst == state || state == Pending && worst == Waiting
		if !isWorst {
			return e, false
		}
		if state == Pending {
			state = Waiting
		}
	}
	deliveries = slices.DeleteFunc(deliveries, func(l Delivery) bool {
		stateMatches := state == All || state == Unpublished || l.Standing() == state
		return !stateMatches || !f.selects(l)
	})
	return s.eventFor(deliveries), len(deliveries) > 0
}
