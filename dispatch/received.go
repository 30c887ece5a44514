package dispatch

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/event"
)

// passes reports whether an event passes a subscriber by. Only received events do.
func (s *subscription) passes(e *event.Event) bool {
	return e.Metadata.Source != "" && (s.ownOnly || e.Type == event.RefusedType && !s.pattern.Literal())
}

// Received says for each of [Dispatcher.Types] whether the subscriber gets received events: see
// [WithReceived].
func (r *registry) Received() []map[string]bool {
	received := make([]map[string]bool, len(r.Subscribers()))
	for i := range received {
		received[i] = make(map[string]bool)
	}
	for _, s := range r.subs {
		received[s.index][s.eventType] = !s.ownOnly
	}
	return received
}

// pass returns the outcome of an event that passes a subscriber by: as if it had been delivered, or
// a dead letter if nobody else gets the event. The log says once that there are such events.
func (d *Dispatcher) pass(s *subscription, e *event.Event) Outcome {
	if e.Type != event.RefusedType && !s.told.Load() && !s.told.Swap(true) {
		describe(d.log.Info(), e).Str("subscriber", s.name).Str("source", e.Metadata.Source).
			Msg("received_events_are_not_sent_on: name their types to send them")
	}
	text := CleanError(d.stranded(e))
	if text == "" || d.elsewhere != nil && d.elsewhere(e.Type) {
		return Outcome{Kind: Delivered, Passed: true}
	}
	if d.called != nil {
		d.called(Call{Event: e, Subscriber: s.name, Result: ResultPermanent, Error: text})
	}
	if d.failed != nil {
		d.failed(Failure{Event: e, Subscriber: s.name, Error: text})
	}
	return Outcome{Kind: Dead, Passed: true, Error: text, Ended: time.Now()}
}

// stranded returns the error of a received event that nobody gets, unless somebody wanted it so.
// For any other event it returns "".
func (r *registry) stranded(e *event.Event) string {
	subscriptions := r.audience(e.Type).subscriptions
	if e.Type == event.RefusedType {
		if slices.ContainsFunc(subscriptions, func(s *subscription) bool { return !s.passes(e) }) {
			return ""
		}
		var refused event.Refused
		_ = json.Unmarshal(e.Data, &refused) // other data makes a dead letter without a reason
		return "the inbox has refused a message: " + refused.Reason
	}
	if slices.ContainsFunc(subscriptions, func(s *subscription) bool { return !s.unasked }) {
		return ""
	}
	return fmt.Sprintf("received from %s, and nobody handles %s: a sink for every type sends no received events; name the type, or * for all",
		e.Metadata.Source, e.Type)
}
