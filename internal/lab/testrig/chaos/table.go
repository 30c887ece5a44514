package chaos

import (
	"path"
	"slices"
	"strings"
	"time"
)

// Row is what the plain queries of events.outbox have said about an event.
type Row struct {
	// Published is when the run first saw the event's published_at. It is zero until then.
	Published time.Duration
	Dead      bool // retry_count has reached 10
	Audited   bool // audit.events has a copy at the end
}

// Deploy is a span in which a group's subscriptions differ between its replicas, or from Wants.
type Deploy struct {
	Span
	Group string
}

// unpublished returns a span that covers the time in which the event was unpublished.
func (e Event) unpublished() Span {
	switch {
	case e.Row.Published > 0:
		return Span{e.From, e.Row.Published}
	case e.Archived != Span{}:
		return Span{e.From, e.Archived.To}
	}
	return Span{e.From, Never}
}

// holds reports whether the subscriber certainly had the event's type for as long as the event was
// unpublished. Otherwise its delivery may begin after that.
func (c *checker) holds(e Event) bool {
	life := e.unpublished()
	group := strings.TrimPrefix(path.Dir(c.subscriber), ".")
	changed := slices.ContainsFunc(c.Deploys, func(d Deploy) bool { return d.Group == group && d.overlaps(life) })
	return c.due(e) && !c.predates(e) && life.To <= c.Wants[e.Type].To && !changed
}

// predates reports whether the event is older than a subscriber that joined late.
func (c *checker) predates(e Event) bool {
	return slices.ContainsFunc(c.Unprotected, func(s Span) bool { return s.From == 0 && e.From < s.To })
}

// checkPublished checks that the subscriber's first deliveries have held back published_at, and at
// the end, that its dead letters show.
func (c *checker) checkPublished(finished bool) {
	accepted := make(map[int]bool)
	for _, call := range c.Calls {
		if call.Answer == Accepted && call.To <= c.Events[call.Event].unpublished().To {
			accepted[call.Event] = true
		}
	}
	refused := c.answered(Refused)
	for n, e := range c.Events {
		switch {
		case accepted[n] || !c.holds(e):
		case e.Row.Published > 0:
			c.report(FalseRow, n, "was published while its first delivery was outstanding")
		case finished && refused[n] && !e.Row.Dead:
			c.report(FalseRow, n, "was refused, but its retry_count is below 10")
		}
	}
}

// checkRows checks the rows of a finished run against the histories of all subscribers.
func (h *History) checkRows() (found []Violation) {
	refused := make(map[int]bool)
	dead := make(map[int]bool)
	for _, s := range h.Subscribers {
		for _, call := range s.Calls {
			refused[call.Event] = refused[call.Event] || call.Answer == Refused
		}
		for _, n := range s.Dead {
			dead[n] = true
		}
	}
	for n, e := range h.Events {
		report := func(text string) {
			found = append(found, Violation{FalseRow, "events.outbox", NoEvent, h.name(n) + " " + text})
		}
		life := e.unpublished()
		// A deploy that drops a type turns its queued deliveries into dead letters.
		mayBeDropped := slices.ContainsFunc(h.Deploys, func(d Deploy) bool { return d.overlaps(life) })
		switch {
		case e.Fate != Committed:
		case life.To == Never && !dead[n]:
			report("is unpublished, but nobody waits for it")
		case e.Row.Dead && !refused[n] && !mayBeDropped:
			report("has a retry_count of 10, but was never refused")
		case h.Audited && life.To != Never && !e.Row.Audited:
			report("was published or deleted, but the audit lacks it")
		}
	}
	return found
}
