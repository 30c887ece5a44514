package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/typepattern"
)

// subscriptionHistory is what events.outbox_subscription and the replays say about one event.
type subscriptionHistory struct {
	event         *Detail
	unavailable   string         // why the history cannot be read; empty: it can
	subscriptions []subscription // by subscriber and time
	replays       []eventsdb.ReplaysReachingRow
}

// subscription is a time in which a subscriber had the same name and types.
type subscription struct {
	eventsdb.SubscriptionsOfEventRow
	matches bool    // one of the types matches the event, or the types are not known
	onRead  deliveryVerdict // what became of the event if the subscriber read it in this time
}

func readSubscriptionHistory(ctx context.Context, q *eventsdb.Queries, d *Detail) (*subscriptionHistory, error) {
	h := &subscriptionHistory{event: d}
	access, err := q.SubscriptionsAccess(ctx)
	switch {
	case err != nil:
		return nil, err
	case !access.Present:
		h.unavailable = "the schema has no history of subscriptions: run `outbox migrate up`"
		return h, nil
	case !access.Readable:
		h.unavailable = "this role may not read events.outbox_subscription"
		return h, nil
	}
	rows, err := q.SubscriptionsOfEvent(ctx, d.ID)
	if err != nil {
		return nil, err
	}
	envelope, _ := event.ParseEnvelope(d.Payload) // other payloads were not received
	var previous subscription
	for _, row := range rows {
		s, err := newSubscription(row, d.EventType, envelope.Metadata.Source != "")
		if err != nil {
			return nil, err
		}
		// Replicas share the work even if they differ in whether they take received events.
		if s.Shared && previous.Subscriber == s.Subscriber && previous.Received != nil && slices.Equal(previous.Types, s.Types) {
			s.onRead = s.onRead.or(previous.onRead, "its replicas differed in whether they take received events")
		}
		h.subscriptions = append(h.subscriptions, s)
		previous = s
	}
	h.replays, err = q.ReplaysReaching(ctx, d.ID)
	return h, err
}

func newSubscription(row eventsdb.SubscriptionsOfEventRow, eventType string, received bool) (subscription, error) {
	matching := slices.DeleteFunc(slices.Clone(row.Types), func(pattern string) bool {
		return !typepattern.New(pattern).Matches(eventType)
	})
	s := subscription{SubscriptionsOfEventRow: row, matches: row.Types == nil || len(matching) > 0}
	switch {
	case row.Types == nil:
		s.onRead = unknownBecause("its program did not register its types")
	case len(row.Types) == 0:
		s.onRead = deliveryVerdict{AnswerNotSubscribed, "it began after this event"}
	case len(matching) == 0:
		s.onRead = deliveryVerdict{answer: AnswerNotSubscribed}
	case !received:
		s.onRead = deliveryVerdict{answer: AnswerDelivered}
	case eventType == event.RefusedType && !slices.Contains(matching, eventType):
		s.onRead = deliveryVerdict{AnswerNotSubscribed, "a pattern does not match refused messages"}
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

// receivedVerdict follows package dispatch: a subscription that names the type wins over patterns.
func receivedVerdict(eventType string, matching []string, acceptsReceived map[string]bool) deliveryVerdict {
	if slices.Contains(matching, eventType) {
		matching = []string{eventType}
	}
	first := acceptsReceived[matching[0]]
	switch {
	case slices.ContainsFunc(matching, func(pattern string) bool { return acceptsReceived[pattern] != first }):
		return unknownBecause("its patterns differ in whether they take received events")
	case first:
		return deliveryVerdict{answer: AnswerDelivered}
	}
	return deliveryVerdict{AnswerNotSubscribed, "it skips events that were received from elsewhere"}
}

// subscriptionsOf returns the subscriptions of a registered subscriber, the oldest first.
func (h *subscriptionHistory) subscriptionsOf(subscriber string) []subscription {
	return slices.DeleteFunc(slices.Clone(h.subscriptions), func(s subscription) bool {
		return s.Subscriber != subscriber || s.ForgottenAt.Valid
	})
}

// skipsNow reports whether a subscriber would skip the event if it read it now.
func (h *subscriptionHistory) skipsNow(subscriber string) bool {
	subscriptions := h.subscriptionsOf(subscriber)
	return len(subscriptions) > 0 && subscriptions[len(subscriptions)-1].onRead.answer == AnswerNotSubscribed
}

// recordReplayEnd notes that a replay is complete, so that its events can count as delivered.
func recordReplayEnd(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, since time.Time) error {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Present {
		return err
	}
	return q.RecordReplayEnd(ctx, eventsdb.RecordReplayEndParams{Action: action, Since: pgtype.Timestamptz{Time: since, Valid: true}})
}
