package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Detail is an event with its payload, its history and its outcome for each subscriber. [Show]
// returns it.
type Detail struct {
	states.Event
	// PublicID is the id that handlers and receivers see.
	PublicID uuid.UUID `json:"public_id"`
	// LaterWaiting counts the later events of the aggregate that are pending or retrying, up to
	// [CountAtMost]. This event blocks them while it is retrying.
	LaterWaiting int64 `json:"later_waiting"`
	// LaterPublished counts the later events of the aggregate that were published, up to
	// [CountAtMost].
	LaterPublished int64 `json:"later_published"`
	// LaterAtLeast is true if counting stopped at the limit. LaterWaiting is then a lower bound,
	// both here and in LackedBy.
	LaterAtLeast bool `json:"later_at_least,omitempty"`
	// Has names the subscribers of the event's type that are done with it. Each one has handled the
	// event, started after it, or did not subscribe to its type at the time. Outcomes tells these
	// cases apart.
	Has []string `json:"has,omitempty"`
	// Lacks names the subscribers that have yet to receive the event.
	Lacks []string `json:"lacks,omitempty"`
	// Stopped maps each subscriber in Lacks that currently receives no events to the reason: "is
	// missing", "is paused" or "has no worker".
	Stopped map[string]string `json:"stopped,omitempty"`
	// Outcomes reports for each subscriber whether it has received the event. It is sorted by name.
	Outcomes []delivery.Outcome `json:"outcomes,omitempty"`
	// Failures lists the failed delivery attempts.
	Failures []Failure `json:"failures"`
	// Actions lists the operators' actions on the event, such as retries.
	Actions []Action `json:"actions"`
}

// Failure is one failed delivery attempt.
type Failure struct {
	// Subscriber names the subscriber whose handler failed.
	Subscriber string `json:"subscriber"`
	// At is when the attempt ended.
	At time.Time `json:"at"`
	// Took is the duration of the attempt.
	Took time.Duration `json:"took_ns"`
	// Error is the text of the attempt's error.
	Error string `json:"error"`
	// Free is true if the attempt did not count towards the retry limit, because the receiver,
	// rather than the event, may have been at fault.
	Free bool `json:"free,omitempty"`
	// Stack is the stack trace of a panic. It is set only for each subscriber's latest panic.
	Stack string `json:"stack,omitempty"`
}

// CountAtMost is the limit at which [Show] and the metrics stop counting events.
const CountAtMost = 100_000

// ErrNotFound is returned by [Show] and [Locate] if nothing has the given id.
var ErrNotFound = errors.New("no such event")

// Show returns the details of one event, or [ErrNotFound]. It omits a payload that PostgreSQL
// cannot send, such as one that is corrupt or too large.
func Show(ctx context.Context, db transaction.DB, id int64) (d *Detail, err error) {
	defer errtext.Wrap(&err, fmt.Sprintf("show event %d", id))
	for _, withPayload := range []bool{true, false} {
		err = states.WithRoster(ctx, db, func(r *states.Roster) (err error) {
			d, err = show(ctx, r, id, withPayload)
			return err
		})
		if !pgsession.Unsendable(err) {
			break
		}
	}
	return d, err
}

// show implements [Show] within the roster's transaction.
func show(ctx context.Context, r *states.Roster, id int64, withPayload bool) (*Detail, error) {
	facts, err := r.Queries.SchemaFacts(ctx)
	if err != nil {
		return nil, err
	}
	var s *states.Derived
	if err := r.ForEachState(ctx, []int64{id}, withPayload, func(found *states.Derived) { s = found }); err != nil {
		return nil, err
	}
	if s == nil {
		return nil, ErrNotFound
	}

	// A payload that is not an envelope has no aggregate key, so the error can be ignored.
	envelope, _ := event.ParseEnvelope(s.Payload)
	firstID := envelope.Metadata.Renumbered.FirstID(id)
	d := &Detail{Event: s.Event, PublicID: event.PublicID(facts.Namespace, firstID, s.OccurredAt)}
	d.AggregateKey = event.OwnKey(s.AggregateType, s.AggregateID, envelope.Metadata.AggregateKey)
	if err := countLater(ctx, r, d); err != nil {
		return nil, err
	}
	failures, err := d.readHistory(ctx, r.Queries)
	if err != nil {
		return nil, err
	}

	d.Has = slices.DeleteFunc(slices.Clone(s.DoneBy), func(name string) bool { return s.Stops.Of(name).Withholds() })
	for _, l := range s.Outstanding {
		if l.Subscriber != "" {
			d.Lacks = append(d.Lacks, l.Subscriber)
		}
	}

	d.Stopped, err = stopReasons(ctx, r, s.Outstanding)
	if err != nil {
		return nil, err
	}
	d.Outcomes, err = delivery.Outcomes(ctx, r, &delivery.Event{
		Derived:   s,
		Failures:  failures,
		Stopped:   d.Stopped,
		Unclaimed: d.Unclaimed(),
	})
	if err != nil {
		return nil, err
	}
	for i := range d.Outcomes {
		d.completeOutcome(&d.Outcomes[i])
	}
	return d, nil
}

// stopReasons returns the value of [Detail].Stopped. It skips dead letters, because they wait for
// an operator rather than for their subscriber.
func stopReasons(ctx context.Context, r *states.Roster, deliveries []states.Delivery) (map[string]string, error) {
	server, err := r.Queries.SchemaThere(ctx)
	if err != nil {
		return nil, err
	}
	reasons := make(map[string]string)
	for _, l := range deliveries {
		if l.Subscriber == "" || l.State == states.Dead {
			continue
		}
		switch m := r.Member(l.Subscriber); {
		case m.Missing:
			reasons[m.Name] = "is missing"
		case m.PausedAt.Valid:
			reasons[m.Name] = "is paused"
		case !m.Served && !server.InRecovery: // A PostgreSQL standby cannot see the workers.
			reasons[m.Name] = "has no worker"
		}
	}
	return reasons, nil
}

// countLater fills in how many later events of the aggregate were published, and how many wait for
// d.
func countLater(ctx context.Context, r *states.Roster, d *Detail) error {
	around, err := r.Queries.Surroundings(ctx, eventsdb.SurroundingsParams{ID: d.ID, Bound: CountAtMost})
	d.LaterWaiting = around.LaterWaiting
	d.LaterPublished = around.LaterPublished
	d.LaterAtLeast = around.LaterWaiting == CountAtMost
	hasNextAttempt := func(l states.Delivery) bool { return l.NextRetryAt != nil }
	if err != nil || !slices.ContainsFunc(d.LackedBy, hasNextAttempt) {
		return err
	}

	// The event blocks individual subscribers, so count again for each of them.
	later, err := r.Queries.Neighbours(ctx, eventsdb.NeighboursParams{ID: d.ID, After: CountAtMost})
	if err != nil {
		return err
	}
	d.LaterWaiting = 0
	d.LaterAtLeast = len(later) > CountAtMost
	return r.ForEachState(ctx, later, false, func(s *states.Derived) {
		held := false
		for i, blocker := range d.LackedBy {
			waits := func(l states.Delivery) bool { return l.Subscriber == blocker.Subscriber && l.State != states.Dead }
			if s.ID != d.ID && hasNextAttempt(blocker) && slices.ContainsFunc(s.Outstanding, waits) {
				d.LackedBy[i].LaterWaiting++
				held = held || blocker.State == states.Retrying
			}
		}
		if held {
			d.LaterWaiting++
		}
	})
}

// readHistory fills in the event's failed attempts and the operators' actions on it. It also
// returns the rows of the attempts.
func (d *Detail) readHistory(ctx context.Context, q *eventsdb.Queries) ([]eventsdb.AttemptsOfRow, error) {
	failed, err := q.AttemptsOf(ctx, d.ID)
	if err != nil {
		return nil, err
	}
	lastPanic := make(map[string]int) // subscriber to index in failed
	for i, f := range failed {
		took := time.Duration(f.TookUs) * time.Microsecond
		d.Failures = append(d.Failures, Failure{
			Subscriber: f.Subscriber,
			At:         f.EndedAt.Time.UTC(),
			Took:       took,
			Error:      f.Error,
			Free:       f.Free,
		})
		if f.Stack != "" {
			lastPanic[f.Subscriber] = i
		}
	}
	for _, i := range lastPanic {
		d.Failures[i].Stack = failed[i].Stack
	}

	actions, err := q.ActionsOn(ctx, d.ID)
	if err != nil {
		return nil, err
	}
	for _, a := range actions {
		d.Actions = append(d.Actions, Action{
			Verb:        Verb(a.Verb),
			By:          a.Operator,
			At:          a.DoneAt.Time.UTC(),
			About:       a.About,
			Subscribers: a.Subscribers,
		})
	}

	one := []states.Event{d.Event}
	err = countAttempts(ctx, q, one)
	d.Event = one[0]
	return failed, err
}

// Delivered returns PublishedAt if every subscriber had received the event by that time. It returns
// nil if a subscriber has not received the event, or may have received it later.
//
// Workers of earlier releases set published_at while a subscriber was still retrying, and the time
// of a successful retry is not recorded.
func (d *Detail) Delivered() *time.Time {
	// If attempts failed but the event's retry_count is 0, they were retried for an individual
	// subscriber, independently of published_at.
	passed := slices.ContainsFunc(d.Actions, func(a Action) bool { return a.Verb == VerbPass })
	retriedSeparately := d.RetryCount == 0 && (len(d.Failures) > 0 || passed)
	severalFailed := slices.ContainsFunc(d.Failures, func(f Failure) bool {
		return f.Subscriber != d.Failures[0].Subscriber
	})
	discarded := slices.ContainsFunc(d.Actions, func(a Action) bool { return a.Verb == VerbDiscard })
	if d.State != states.Published || retriedSeparately || severalFailed || discarded {
		return nil
	}
	return d.PublishedAt
}
