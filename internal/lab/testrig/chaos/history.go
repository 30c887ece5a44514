package chaos

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Never is the time of something that has not happened. All times count from the start of the run.
const Never time.Duration = math.MaxInt64

// Span is a time interval. The zero value overlaps nothing.
type Span struct{ From, To time.Duration }

func (s Span) overlaps(o Span) bool { return s.From < o.To && o.From < s.To }

// History records everything that publishers, receivers and operators observed in a run.
type History struct {
	// Events are identified by their index in this slice, because ids are reused after a failover.
	// The events of an aggregate are in commit order.
	Events      []Event
	Subscribers map[string]*Subscriber // by stored name
	Faults      []Fault
	Deploys     []Deploy
	// Mirrored is true if no row reader was registered, so that each [Row] must be true.
	Mirrored bool
	Audited  bool // a group has had an audit from the beginning
}

// Fate is how the transaction of an event ended.
type Fate string

// The fates of events.
const (
	Undecided  Fate = "undecided" // open, or the answer to COMMIT was lost
	Committed  Fate = "committed"
	RolledBack Fate = "rolled back"
	FailedOver Fate = "lost with the old primary"
)

// Event is one published event.
type Event struct {
	Span      // from before its INSERT until after its transaction
	ID        int64
	Aggregate int
	Type      string
	Fate      Fate
	Archived  Span // the archive run that deleted the event, if any
	// CommitSent is when the publisher sent COMMIT. It is zero if that time is unknown.
	CommitSent time.Duration
	Row        Row
}

// Subscriber is the history of one subscriber, in all replicas.
type Subscriber struct {
	// Wants maps each event type to the span in which the subscription was certainly active. An
	// event that committed within that span must arrive. Other events of the type may arrive. A
	// subscription begins when its first replica is ready, even if that replica is a standby.
	Wants map[string]Span
	// Added maps an event type to the span of the rolling deploy that added it to a running
	// subscriber. The old release skips events of the type during that span.
	Added map[string]Span
	// Unprotected lists the spans in which the archive may delete events that the subscriber has
	// not received.
	Unprotected []Span
	Calls       []Call // in the order in which they began
	Replays     []Replay
	Dead        []int // the events that are its dead letters at the end
	Waiting     []int // the backlog of dropped types that is kept at the end
	// Transactional is set for a TypedTx subscriber. Effects then lists the events of its committed
	// transactions, in order.
	Transactional bool
	Effects       []int
	// Sharing is set for a TypedTxBatch subscriber, which may repeat a call but not its effect.
	Sharing bool
	// Stuck holds the status reports taken while the subscriber could not receive its events.
	Stuck []Status
}

// Answer is a receiver's answer to a call.
type Answer string

// The answers of receivers.
const (
	Unanswered Answer = "unanswered"
	Accepted   Answer = "accepted"
	Failed     Answer = "failed"
	Away       Answer = "away"
	Throttled  Answer = "throttled"
	Refused    Answer = "refused" // a permanent failure: the event must become a dead letter
)

// Call is one attempt at one event, as the receiver saw it.
type Call struct {
	Span
	Event   int
	Worker  string
	Request int // the request's number, shared by the events of a batch
	Answer  Answer
	// Marked is the first time after the call at which the run saw the delivery durably recorded in
	// the database. It is Never until then.
	Marked time.Duration
}

// Replay is one run of `outbox subscriber replay`.
type Replay struct {
	Span
	Events []int // the events in the table that were within the replay's time range
}

// Status is one report of `outbox status`.
type Status struct {
	At      time.Duration
	Healthy bool
	Text    string
}

// FaultKind names a fault that lets events repeat. A clean stop, a deploy and a pause do not.
type FaultKind string

// The kinds of faults.
const (
	Kill        FaultKind = "kill"
	LostSession FaultKind = "lost session"
	Crash       FaultKind = "database crash"
	Failover    FaultKind = "failover" // begins when the standby stops following
)

// Fault is one failure during a run. By the end of its span, the affected process or sessions have
// certainly ended.
type Fault struct {
	Span
	Kind   FaultKind
	Worker string // the affected worker, or empty for all workers
}

// due reports whether the subscriber must be called with an event.
func (s *Subscriber) due(e Event) bool {
	wanted, ok := s.Wants[e.Type]
	if !ok || e.Fate != Committed {
		return false
	}
	if s.archivedUnprotected(e) || e.Archived.overlaps(s.Added[e.Type]) {
		return false // The event was deleted while nothing kept it for this subscriber.
	}
	return wanted.From <= max(e.From, e.CommitSent) && e.To <= wanted.To
}

// archivedUnprotected reports whether the archive deleted an event within a span of Unprotected.
func (s *Subscriber) archivedUnprotected(e Event) bool {
	return slices.ContainsFunc(s.Unprotected, e.Archived.overlaps)
}

// skippable reports whether an old release may have skipped an event, because it did not subscribe
// to the event's type. Such an event may come after later events of other types.
func (s *Subscriber) skippable(e Event) bool {
	deploy, added := s.Added[e.Type]
	return added && e.From < deploy.To
}

// awaitsTakeover reports whether the deploy that adds the event's type is still in progress.
func (s *Subscriber) awaitsTakeover(e Event) bool { return s.Added[e.Type].To == Never }

// dropped reports whether a deploy has unsubscribed the subscriber from the event's type. An event
// that was undelivered at that time may keep waiting, or become a dead letter.
func (s *Subscriber) dropped(e Event) bool {
	wanted, ok := s.Wants[e.Type]
	return ok && wanted.To != Never
}

// Awaited returns the events that committed before the given time and must still reach the
// subscriber. It omits a type while the deploy that adds it is in progress.
func (h *History) Awaited(subscriber string, before time.Duration) (events []int) {
	s := h.Subscribers[subscriber]
	last := make(map[int]Call)
	for _, c := range s.Calls {
		if c.Answer == Accepted || c.Answer == Refused {
			last[c.Event] = c
		}
	}
	for n, e := range h.Events {
		c, came := last[n]
		again := came && c.Answer == Accepted && slices.ContainsFunc(s.Replays, func(r Replay) bool {
			return c.Marked < r.From && slices.Contains(r.Events, n)
		})
		if (!came || again) && e.To < before && s.due(e) && !s.dropped(e) && !s.awaitsTakeover(e) {
			events = append(events, n)
		}
	}
	return events
}

func (h *History) name(event int) string {
	return fmt.Sprintf("%s%d (id %d)", h.Events[event].Type, event, h.Events[event].ID)
}
