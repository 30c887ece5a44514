package admin

import (
	"context"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// State is the state of a delivery, as a string such as "dead". A [Filter] selects by it.
type State = states.State

// The states that a [Filter] can select.
const (
	// Pending selects the events that await delivery and have never failed. It includes Waiting.
	Pending = states.Pending
	// Held selects the events that have never failed, but are blocked by an earlier, failed event
	// of their aggregate (head-of-line blocking).
	Held = states.Held
	// Waiting selects the events that are pending for only some of their subscribers.
	Waiting = states.Waiting
	// Retrying selects the deliveries that have failed, and will be attempted again.
	Retrying = states.Retrying
	// Dead selects the dead letters: the deliveries that have failed permanently.
	Dead = states.Dead
	// Published selects every event whose published_at is set, even if a subscriber has yet to
	// receive it.
	Published = states.Published
	// Unpublished selects the events that are pending, held, waiting, retrying or dead.
	Unpublished = states.Unpublished
	// All selects events in any state.
	All = states.All
	// InReplay selects the outstanding deliveries that a replay or resend has queued, with their
	// dead letters.
	InReplay = states.InReplay
	// InWithdrawal selects the dead letters that an operator has withdrawn or passed.
	InWithdrawal = states.InWithdrawal
)

// Part identifies one delivery. [Retry] and [Discard] act on parts, because an event can fail for
// one subscriber and succeed for the others. Get them from [Find] or [Choose]. It has two fields:
//
//   - Event (int64) is the id of the event.
//   - Subscriber (string) is the name of the subscriber. It is empty if the failure is stored in
//     the event's own row, or if the event's type has no subscriber.
type Part = states.Part

// Filter selects events. An event must match every field that is set. The zero value selects all
// events that have an outstanding delivery. It has these fields:
//
//   - State ([State]) defaults to [Unpublished].
//   - AggregateType (string) selects the events of one type of aggregate, such as "order".
//   - AggregateID (uuid.NullUUID) selects the events of one aggregate. Without AggregateType, it
//     matches aggregates of any type.
//   - EventType (string) selects the events of one type, such as "OrderPaid".
//   - Subscriber (string) selects the events that this subscriber has not received. In a named
//     group, the name is "group/name".
//   - ErrorContains (string) selects the events whose last error contains this text, ignoring case.
//   - OlderThan and NewerThan (time.Duration) select the events that occurred more, or less, than
//     this long ago.
//   - IncludeWithdrawn (bool) makes [Find] return withdrawn deliveries too.
//
// Its method SetAggregate sets AggregateType and AggregateID from a text such as "order/17", and
// Aggregate returns that text. MatchesAggregate tests an aggregate against the filter. Validate
// returns an error that lists every invalid field. String describes the filter in words, without an
// aggregate's key, which suits the field About of an [Order].
type Filter = inspect.Filter

// Find returns all deliveries that match f, sorted by event id. Pass them to [Retry] or [Discard].
// It leaves out withdrawn deliveries, unless f has IncludeWithdrawn or the state [InWithdrawal].
//
// Find reads a large result in several transactions. All parts of one event come from the same
// transaction.
func Find(ctx context.Context, db DB, f Filter) ([]Part, error) {
	return inspect.Find(ctx, db, f)
}

// Choose returns the deliveries of the given events that are in state, usually [Dead] or
// [Retrying]. If subscriber is not empty, it returns only that subscriber's deliveries. It returns
// an error and no parts if any of the events has no such delivery.
func Choose(ctx context.Context, db DB, ids []int64, state State, subscriber string) ([]Part, error) {
	return inspect.Choose(ctx, db, ids, state, subscriber)
}

// Order is the caller's input to the audit record of an action. The zero value is valid. It has two
// fields:
//
//   - By (string) names the operator, such as "ana@example.com". Defaults to the database role.
//   - About (string) says how the events were chosen, such as "error contains 503".
type Order = actions.Order

// Retried is the result of [Retry]. It has these fields:
//
//   - Action (uuid.UUID) is the id of the audit record in events.outbox_action.
//   - Parts (int) counts the deliveries that will be attempted again.
//   - Unserved (int) counts those of Parts whose subscriber is missing, or has dropped the event's
//     type. They wait for a version that has the subscription.
//   - Unclaimed (int) counts the events that were not retried, because their type has no
//     subscriber. A worker that subscribes to the type delivers them when it becomes active.
//   - Overtaken (map[int64]int64) holds the events that will arrive out of order. It maps an
//     event's id to the number of later events of the same aggregate that the subscriber has
//     already received. Only the next 100 events are examined.
//   - Waiting (map[int64]int64) holds the events that are still blocked by an earlier event of
//     their aggregate. It maps an event's id to the id of the blocking event.
type Retried = actions.Retried

// Retry makes dead letters and retrying deliveries due immediately, in id order within each
// aggregate, and skips deliveries in any other state. Use [Find] to get the parts. The workers
// deliver asynchronously. A retry does not end a pause that a receiver has requested.
//
// A dead letter gets one attempt, and is dead again if that fails. Meanwhile it blocks the later
// events of its aggregate.
//
// Retry commits in batches. Even after an error, the result counts the batches that were committed.
func Retry(ctx context.Context, db DB, parts []Part, o Order) (Retried, error) {
	return actions.Retry(ctx, db, parts, o)
}

// Discard copies dead letters with save, and then deletes them. It skips deliveries that are no
// longer dead letters. Use [Find] to get the parts. save must not be nil.
//
// Only the subscriber's delivery is deleted. The whole event is copied, but it stays in the outbox,
// and is published once no other subscriber waits for it. Replays skip it for that subscriber.
//
// Discard commits in batches. Even after an error, it returns the number of parts that were
// deleted.
func Discard(ctx context.Context, db DB, parts []Part, save CopyFunc, o Order) (discarded int, err error) {
	return actions.Discard(ctx, db, parts, save, o)
}
