package dispatch

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// A received event is one that the inbox has stored on behalf of another service. It has a
// Metadata.Source. If the inbox rejects a message, it stores an event of [event.RefusedType].

// skips reports whether the subscription ignores e although its type matches. Only received events
// are ever skipped. A rejected message is skipped unless the subscription names its type exactly.
func (s *subscription) skips(e *event.Event) bool {
	if e.Metadata.Source == "" {
		return false
	}
	return s.skipsReceived || (e.Type == event.RefusedType && !s.pattern.Literal())
}

// Received returns one map per subscriber. For each entry of [Dispatcher.Types], the map reports
// whether that subscription gets events from other services: see [WithReceived].
func (r *registry) Received() []map[string]bool {
	received := make([]map[string]bool, len(r.Subscribers()))
	for i := range received {
		received[i] = make(map[string]bool)
	}
	for _, s := range r.subs {
		received[s.index][s.eventType] = !s.skipsReceived
	}
	return received
}

// skip returns the outcome for an event that s skips. The event counts as delivered, unless it
// has a [Dispatcher.deadReason], in which case it becomes a dead letter. The first skip is logged.
func (d *Dispatcher) skip(s *subscription, e *event.Event) Outcome {
	if e.Type != event.RefusedType && !s.skipLogged.Load() {
		alreadyLogged := s.skipLogged.Swap(true)
		if !alreadyLogged {
			withEventFields(d.cfg.Log.Info(), e).Str("subscriber", d.logName(s.name)).Str("source", e.Metadata.Source).
				Msg("received_events_are_not_sent_on: name their types to send them")
		}
	}

	text := sanitise.Error(d.deadReason(e))
	if text == "" {
		return Outcome{Kind: Delivered, Passed: true}
	}
	if d.cfg.Called != nil {
		d.cfg.Called(Call{Event: e, Subscriber: s.name, Result: ResultPermanent, Error: text})
	}
	if d.cfg.Failed != nil {
		d.cfg.Failed(Failure{Event: e, Subscriber: s.name, Error: text})
	}
	return Outcome{Kind: Dead, Passed: true, Error: text, Ended: time.Now()}
}

// replayAdvice tells an operator how to get a skipped event to another subscriber.
const replayAdvice = "a retry does not reach other subscribers, so replay the event to them, and then discard this dead letter"

// deadReason returns the error text for a skipped event that must not count as delivered, or "".
//
// A retry never counts as delivered, even if another subscriber has the type by now. That
// subscriber may have started after the event, and a retry does not call it.
func (d *Dispatcher) deadReason(e *event.Event) string {
	reason := d.unhandledReason(e)
	handled := reason == "" || (d.cfg.HandledElsewhere != nil && d.cfg.HandledElsewhere(e.Type))
	switch {
	case !handled:
		return reason
	case e.Attempt > 1:
		return fmt.Sprintf("received from %s, and this subscriber skips %s: %s", e.Metadata.Source, e.Type, replayAdvice)
	}
	return ""
}

// unhandledReason returns the error text for a received event that every subscription skips. It
// returns "" if a subscription handles the event, or has declined an ordinary event explicitly with
// [WithReceived].
func (r *registry) unhandledReason(e *event.Event) string {
	subscriptions := r.audience(e.Type).subscriptions
	if e.Type == event.RefusedType {
		if slices.ContainsFunc(subscriptions, func(s *subscription) bool { return !s.skips(e) }) {
			return ""
		}
		var refused event.Refused
		_ = json.Unmarshal(e.Data, &refused) // malformed data only leaves the reason empty
		return "the inbox has refused a message: " + refused.Reason
	}
	if slices.ContainsFunc(subscriptions, func(s *subscription) bool { return !s.skipsByDefault }) {
		return ""
	}
	return fmt.Sprintf("received from %s, and nobody handles %s: a sink for every type sends no received events; name the type, or * for all; %s",
		e.Metadata.Source, e.Type, replayAdvice)
}
