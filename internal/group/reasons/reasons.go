// Package reasons says why a delivery is outstanding or stopped. The fetch loop, deploys, the
// operators' actions, `outbox status` and the console all take the answer from here.
//
// An outstanding delivery is one of two kinds, whether or not it has failed since:
//
//   - A request: an operator has replayed or resent an event that the subscriber was done with.
//     [Requests] finds these.
//   - A first delivery: any other one, including those that a deploy has queued.
//
// An operator can withdraw a first delivery. It then stays withdrawn until an action names it
// again, even after its dead letter is discarded. [Log.Withdrawals] finds these.
//
// No column stores a reason, because workers of earlier releases would not maintain it. The answers
// follow from two records that every release writes: the operators' log, and the history of
// subscriptions. The log has the subscribers' names at the time of each action. [History] follows
// those names through renames and moves.
package reasons

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// The verbs of events.outbox_action that this package reads. Each is a stored format.
const (
	VerbPass    = "pass"
	VerbDiscard = "discard"
	VerbResend  = "resend"
	// VerbEnd lists deliveries that were taken out of a replay or resend.
	VerbEnd = "end"
	// VerbWithdraw is a row without deliveries, which makes the passes of its action a withdrawal.
	VerbWithdraw = "withdraw"
	// VerbWithdrawAll is like VerbWithdraw, but also applies to subscribers that get the type
	// later.
	VerbWithdrawAll = "withdraw-all"
)

// Request is the replay or resend for which a delivery is outstanding.
type Request struct {
	// Action identifies the request. It is the same for all attempts of the delivery.
	Action uuid.UUID
	// Outdated is true if the subscriber has had a later request. Only [Log.Requests] sets it.
	Outdated bool
}

// Requests returns the requests among a subscriber's outstanding deliveries, by event id.
func Requests(ctx context.Context, q *eventsdb.Queries, subscriber string, ids []int64) (map[int64]Request, error) {
	found := make(map[int64]Request)
	return found, addRequests(ctx, q, eventsdb.RequestsOfParams{Subscribers: []string{subscriber}, Ids: ids}, found)
}

func addRequests(ctx context.Context, q *eventsdb.Queries, p eventsdb.RequestsOfParams, found map[int64]Request) error {
	rows, err := q.RequestsOf(ctx, p)
	if err != nil {
		return fmt.Errorf("find replayed and resent events: %w", err)
	}
	for _, row := range rows {
		found[p.Ids[row.Position-1]] = Request{Action: row.Action, Outdated: row.Outdated}
	}
	return nil
}
