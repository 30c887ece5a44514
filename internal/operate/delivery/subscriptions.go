package delivery

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/typepattern"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// subscriptionHistory holds the past subscriptions that affect one event. The database
// does not record whether a subscriber handled an event or skipped it, so [verdict] infers
// that from this history.
type subscriptionHistory struct {
	event         *Event
	unavailable   string         // why the history cannot be read, or ""
	subscriptions []subscription // sorted by subscriber, then by time
}

// subscription is a row of events.outbox_subscription: a time span during which a subscriber's name
// and event types did not change.
type subscription struct {
	// The flags of this row, such as Unread and Owed, describe the event at the moment when the
	// subscription began.
	eventsdb.SubscriptionsOfEventRow
	// matches is true if one of the subscribed types matches the event, or the types are unknown.
	matches bool
	// onRead is the verdict if the subscriber read the event during this subscription.
	onRead verdict
}

// readSubscriptionHistory loads the history for d. A missing privilege is not an error: it is
// reported in the field unavailable.
func readSubscriptionHistory(ctx context.Context, q *eventsdb.Queries, d *Event) (*subscriptionHistory, error) {
	h := &subscriptionHistory{event: d}
	access, err := q.SubscriptionsAccess(ctx)
	switch {
	case err != nil:
		return nil, err
	case !access.Readable:
		h.unavailable = "this role may not read events.outbox_subscription"
		return h, nil
	}

	rows, err := q.SubscriptionsOfEvent(ctx, d.ID)
	if err != nil {
		return nil, err
	}

	// An event received from another service always has an envelope that names its source. So a
	// parse error only means that the event is local.
	envelope, _ := event.ParseEnvelope(d.Payload)
	var previous subscription
	for _, row := range rows {
		s, err := newSubscription(row, d.EventType, envelope.Metadata.Source != "")
		if err != nil {
			return nil, err
		}
		// Replicas share the work even if they disagree on whether to accept events from other
		// services. So a replica that still had the previous subscription may have read the event.
		sameTypes := previous.Subscriber == s.Subscriber && slices.Equal(previous.Types, s.Types)
		if s.Shared && sameTypes && previous.Received != nil {
			s.onRead = s.onRead.or(previous.onRead, "its replicas differed in whether they take received events")
		}
		h.subscriptions = append(h.subscriptions, s)
		previous = s
	}
	return h, nil
}

// newSubscription works out how the subscription in row treats an event of eventType. received is
// true if the event came from another service, through the inbox.
func newSubscription(row eventsdb.SubscriptionsOfEventRow, eventType string, received bool) (subscription, error) {
	matching := slices.DeleteFunc(slices.Clone(row.Types), func(pattern string) bool {
		return !typepattern.New(pattern).Matches(eventType)
	})
	s := subscription{SubscriptionsOfEventRow: row, matches: row.Types == nil || len(matching) > 0}
	switch {
	case row.Types == nil:
		s.onRead = unknownBecause("its program did not register its types")
	case len(row.Types) == 0:
		s.onRead = verdict{NotSubscribed, "it began after this event"}
	case len(matching) == 0:
		s.onRead = verdict{answer: NotSubscribed}
	case !received:
		s.onRead = verdict{answer: Delivered}
	case eventType == event.RefusedType && !slices.Contains(matching, eventType):
		s.onRead = verdict{NotSubscribed, "a pattern does not match refused messages"}
	case row.Received == nil:
		s.onRead = unknownBecause("its release did not record whether it takes received events")
	default:
		var acceptsReceived map[string]bool
		if err := json.Unmarshal(row.Received, &acceptsReceived); err != nil {
			return s, fmt.Errorf("read the subscriptions of %q: %w", row.Subscriber, err)
		}
		s.onRead = receivedVerdict(eventType, matching, acceptsReceived)
	}
	return s, nil
}

// receivedVerdict returns the verdict for an event from another service. acceptsReceived says for
// each matching pattern whether it accepts such events. As in package dispatch, a subscription to
// the exact type takes precedence over patterns.
func receivedVerdict(eventType string, matching []string, acceptsReceived map[string]bool) verdict {
	if slices.Contains(matching, eventType) {
		matching = []string{eventType}
	}
	first := acceptsReceived[matching[0]]
	switch {
	case slices.ContainsFunc(matching, func(pattern string) bool { return acceptsReceived[pattern] != first }):
		return unknownBecause("its patterns differ in whether they take received events")
	case first:
		return verdict{answer: Delivered}
	}
	return verdict{NotSubscribed, "it skips events that were received from elsewhere"}
}

// subscriptionsOf returns the subscriptions of a registered subscriber, oldest first. It excludes
// those of a removed subscriber that had the same name.
func (h *subscriptionHistory) subscriptionsOf(subscriber string) []subscription {
	return slices.DeleteFunc(slices.Clone(h.subscriptions), func(s subscription) bool {
		return s.Subscriber != subscriber || s.ForgottenAt.Valid
	})
}

// retired returns all subscriptions of the subscriber that s belongs to, if a move or a merge has
// removed that subscriber. It had no undelivered events then, and its last subscription no types.
func (h *subscriptionHistory) retired(s subscription) []subscription {
	timeline := slices.DeleteFunc(slices.Clone(h.subscriptions), func(other subscription) bool {
		return other.Subscriber != s.Subscriber || !other.ForgottenAt.Time.Equal(s.ForgottenAt.Time)
	})
	last := timeline[len(timeline)-1]
	gaveAll := len(timeline) > 1 && last.Types != nil && len(last.Types) == 0 && !last.Owed
	if !s.ForgottenAt.Valid || !gaveAll {
		return nil
	}
	return timeline
}

// wasCalled reports whether a subscriber has ever had the given name.
func (h *subscriptionHistory) wasCalled(subscriber, name string) bool {
	return slices.ContainsFunc(h.subscriptions, func(s subscription) bool { return s.Subscriber == subscriber && s.Name == name })
}

// skipsNow reports whether a subscriber would skip the event if it read it now.
func (h *subscriptionHistory) skipsNow(subscriber string) bool {
	subscriptions := h.subscriptionsOf(subscriber)
	return len(subscriptions) > 0 && subscriptions[len(subscriptions)-1].onRead.answer == NotSubscribed
}

// PruneHistory deletes the subscriptions that are older than all events, if the role may do so.
func PruneHistory(ctx context.Context, q *eventsdb.Queries) error {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable || !access.Prunable {
		return err
	}
	return q.PruneSubscriptions(ctx)
}
