package chaos

import (
	"fmt"
	"maps"
	"slices"
)

// Kind names a broken guarantee.
type Kind string

// The kinds of violations.
const (
	Lost        Kind = "lost"
	Deleted     Kind = "deleted too early"
	Phantom     Kind = "phantom"
	Disorder    Kind = "out of order"
	Repeat      Kind = "repeated"
	Overlap     Kind = "handled twice at once"
	WrongDeath  Kind = "wrong dead letter"
	WrongEffect Kind = "not exactly once"
	FalseHealth Kind = "healthy while stuck"
	FalseRow    Kind = "false in events.outbox"
)

// NoEvent is the event of a violation that concerns a whole subscriber.
const NoEvent = -1

// Violation is one broken guarantee.
type Violation struct {
	Kind       Kind
	Subscriber string
	Event      int
	Text       string
}

// String returns one line.
func (v Violation) String() string { return fmt.Sprintf("%s: %s: %s", v.Kind, v.Subscriber, v.Text) }

// Check returns the violations of a finished run, in which no delivery is pending.
func (h *History) Check() []Violation { return h.check(true) }

// CheckSoFar returns the violations of an unfinished run that no later delivery can undo.
func (h *History) CheckSoFar() []Violation { return h.check(false) }

func (h *History) check(finished bool) (all []Violation) {
	aggregates := make(map[int][]int)
	for n, e := range h.Events {
		aggregates[e.Aggregate] = append(aggregates[e.Aggregate], n)
	}
	for _, name := range slices.Sorted(maps.Keys(h.Subscribers)) {
		c := &checker{History: h, Subscriber: h.Subscribers[name], subscriber: name}
		calls := c.callsByAggregate()
		for _, aggregate := range slices.Sorted(maps.Keys(calls)) {
			c.checkOrder(aggregates[aggregate], calls[aggregate], finished)
		}
		c.checkArchive()
		c.checkStatus()
		if h.Mirrored {
			c.checkPublished(finished)
		}
		if finished {
			c.checkOutcomes()
			c.checkEffects()
		}
		all = append(all, c.found...)
	}
	if finished && h.Mirrored {
		all = append(all, h.checkRows()...)
	}
	return all
}

// checker checks one subscriber.
type checker struct {
	*History
	*Subscriber
	subscriber string
	found      []Violation
}

func (c *checker) report(kind Kind, event int, text string) {
	if event != NoEvent {
		text = c.name(event) + " " + text
	}
	c.found = append(c.found, Violation{kind, c.subscriber, event, text})
}

// callsByAggregate returns the calls whose order must be checked, grouped by aggregate. It reports
// calls for rolled-back events and unsubscribed types as phantoms.
func (c *checker) callsByAggregate() map[int][]Call {
	calls := make(map[int][]Call)
	for _, call := range c.Calls {
		e := c.Events[call.Event]
		switch _, wanted := c.Wants[e.Type]; {
		case e.Fate == RolledBack:
			c.report(Phantom, call.Event, "came, but was rolled back")
		case !wanted:
			c.report(Phantom, call.Event, "came, but the subscriber never had its type")
		case e.Fate != FailedOver:
			calls[e.Aggregate] = append(calls[e.Aggregate], call)
		}
	}
	return calls
}

// checkArchive checks that each event stayed in the table until the subscriber accepted it. A
// worker can still deliver a deleted event from memory, which would otherwise hide the loss.
func (c *checker) checkArchive() {
	had := make(map[int]bool)
	for _, call := range c.Calls {
		if call.Answer == Accepted && call.To < c.Events[call.Event].Archived.To {
			had[call.Event] = true
		}
	}
	for n, e := range c.Events {
		if e.Archived != (Span{}) && !had[n] && c.due(e) {
			c.report(Deleted, n, "was deleted while the subscriber lacked it")
		}
	}
}

func (c *checker) checkStatus() {
	for _, s := range c.Stuck {
		if s.Healthy {
			c.report(FalseHealth, NoEvent, fmt.Sprintf("at %s: %s", seconds(s.At), s.Text))
		}
	}
}

// answered returns the set of events that got the given answer at least once.
func (c *checker) answered(answer Answer) map[int]bool {
	events := make(map[int]bool)
	for _, call := range c.Calls {
		if call.Answer == answer {
			events[call.Event] = true
		}
	}
	return events
}

// checkOutcomes checks that each due event was accepted or is a justified dead letter.
func (c *checker) checkOutcomes() {
	accepted := c.answered(Accepted)
	refused := c.answered(Refused)
	for _, n := range c.Awaited(c.subscriber, Never) {
		if accepted[n] {
			c.report(Lost, n, "was replayed, and did not come again")
		}
	}
	for n, e := range c.Events {
		switch dead := slices.Contains(c.Dead, n); {
		case dead && !refused[n] && !c.dropped(e):
			c.report(WrongDeath, n, "is dead, but was never refused")
		case c.dropped(e) && slices.Contains(c.Waiting, n):
		case !dead && !accepted[n] && c.due(e):
			c.report(Lost, n, "was never accepted, and is no dead letter")
		}
	}
}

// checkEffects checks that a transactional subscriber committed exactly one transaction for each
// accepted event, regardless of faults. Only a replay allows another.
func (c *checker) checkEffects() {
	if !c.Transactional {
		return
	}
	type sequence struct {
		aggregate int
		strand    strand
	}
	effects := make(map[int]int)
	last := make(map[sequence]int)
	for _, n := range c.Effects {
		effects[n]++
		previous := NoEvent
		for _, s := range c.strands(c.Events[n]) {
			in := sequence{c.Events[n].Aggregate, s}
			previous = max(previous, last[in])
			last[in] = n
		}
		switch replays := c.replaysReaching(n); {
		case effects[n] > 1+replays:
			c.report(WrongEffect, n, fmt.Sprintf("took effect %d times", effects[n]))
		case n < previous && replays == 0:
			c.report(Disorder, n, "took effect after "+c.name(previous))
		}
	}
	accepted := c.answered(Accepted)
	for n, e := range c.Events {
		switch {
		case e.Fate == FailedOver && effects[n] > 0:
			c.report(WrongEffect, n, "took effect on a server that never had it")
		case c.dropped(e) && slices.Contains(c.Waiting, n): // An accepted call was rolled back.
		case accepted[n] && effects[n] == 0 && c.due(e) && !slices.Contains(c.Dead, n):
			c.report(WrongEffect, n, "never took effect")
		}
	}
}

// replaysReaching counts the replays that can redeliver an event. A replay can do so if it selected
// the event, or if it redelivered an earlier event of the same aggregate after this event was
// published.
func (c *checker) replaysReaching(event int) (n int) {
	e := c.Events[event]
	for _, r := range c.Replays {
		if slices.Contains(r.Events, event) || slices.ContainsFunc(c.Calls, func(call Call) bool {
			return call.From > max(e.From, r.From) && call.Event < event && c.Events[call.Event].Aggregate == e.Aggregate &&
				slices.Contains(r.Events, call.Event)
		}) {
			n++
		}
	}
	return n
}
