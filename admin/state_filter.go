package admin

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/admin/internal/pgvalue"
	"github.com/outbox/outbox/db/eventsdb"
)

// statesFilter is an admin.Filter whose aggregate name is resolved.
type statesFilter struct {
	State         statesState
	AggregateType string
	AggregateID   uuid.NullUUID
	EventType     string
	Subscriber    string
	ErrorContains string
	OlderThan     time.Duration
	NewerThan     time.Duration
}

// statesPage selects one page of a scan. It converts from admin.Page.
type statesPage struct {
	Limit  int
	Newest bool
	After  *int64
}

// scanParams converts f to the parameters of a query that examines up to limit events.
func (f statesFilter) scanParams(limit int64) eventsdb.LookOldestParams {
	return eventsdb.LookOldestParams{
		State:         string(cmp.Or(f.State, statesUnpublished)),
		AggregateType: pgvalue.TextOrNil(f.AggregateType),
		AggregateID:   f.AggregateID,
		EventType:     pgvalue.TextOrNil(f.EventType),
		ErrorContains: pgvalue.TextOrNil(f.ErrorContains),
		OlderThanUs:   pgvalue.MicrosecondsOrNil(f.OlderThan),
		NewerThanUs:   pgvalue.MicrosecondsOrNil(f.NewerThan),
		Most:          limit,
	}
}

// span returns the range of ids that this page and all later pages cover.
func (p statesPage) span() span {
	s := span{math.MinInt64, math.MaxInt64, p.Newest}
	if p.After != nil {
		return s.after(*p.After)
	}
	return s
}

func (f statesFilter) matchesError(text string) bool {
	return f.ErrorContains == "" || strings.Contains(strings.ToLower(text), strings.ToLower(f.ErrorContains))
}

// apply reports whether s matches the state, subscriber and error text of f. It returns the event
// with only the matching deliveries. The sources have already checked type, aggregate and age.
func (f statesFilter) apply(s *eventState) (e statesEvent, matches bool) {
	if f.State == statesPublished {
		return s.statesEvent, f.matchesError(s.LastError)
	}
	if f.State == statesAll && f.Subscriber == "" && f.matchesError(s.LastError) {
		return s.statesEvent, true
	}

	deliveries := s.outstandingFor(f.Subscriber)
	state := f.State
	switch worst := s.eventFor(deliveries).State; state {
	case statesPending, statesWaiting, statesHeld:
		// These states match only if they are the event's worst state. Pending includes Waiting.
		if worst != state && (state != statesPending || worst != statesWaiting) {
			return e, false
		}
		if state == statesPending {
			state = statesWaiting
		}
	}
	deliveries = slices.DeleteFunc(deliveries, func(l statesDelivery) bool {
		stateMatches := state == statesAll || state == statesUnpublished || l.Standing() == state
		return !stateMatches || !f.matchesError(l.LastError)
	})
	return s.eventFor(deliveries), len(deliveries) > 0
}
