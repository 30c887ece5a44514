package admin

import "github.com/outbox/outbox/internal/operate/states"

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
	// InReplay selects the outstanding deliveries that a replay or resend has queued. Their dead
	// letters count only until the subscriber's next replay or resend.
	InReplay = states.InReplay
	// InWithdrawal selects the dead letters that an operator has withdrawn.
	InWithdrawal = states.InWithdrawal
)

// Part identifies one delivery. [Retry] and [Discard] act on parts, because an event can fail for
// one subscriber and succeed for the others. It has two fields:
//
//   - Event (int64) is the id of the event.
//   - Subscriber (string) is the name of the subscriber. It is empty if the part stands for the
//     whole event, or if the event's type has no subscriber.
type Part = states.Part

// Number is a count that may be a lower bound, because counting stops at a limit. It has two
// fields:
//
//   - N (int64) is the number of items that were counted.
//   - AtLeast (bool) is true if counting stopped at the limit, so that the real number may be
//     higher.
//
// Its method String formats it, such as "1,284", or "10,000+" for a lower bound. Of("event") adds a
// noun, as in "1 event" or "10,000+ events".
type Number = states.Number
