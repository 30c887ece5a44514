// Package delivery infers whether each subscriber has received an event. Successful deliveries are
// not recorded, so the answer follows from the history of subscriptions. verdict.go has the rules.
package delivery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Answer says whether a subscriber has received an event.
type Answer string

// The answers of an [Outcome].
const (
	// Delivered means that the subscriber's handler or sink accepted the event.
	Delivered Answer = "delivered"
	// NotSubscribed means that the event was not delivered to the subscriber, and that no
	// delivery is outstanding.
	NotSubscribed Answer = "not_subscribed"
	// Outstanding means that the delivery is waiting, held, retrying or dead.
	Outstanding Answer = "outstanding"
	// Discarded means that an operator discarded the subscriber's dead letter.
	Discarded Answer = "discarded"
	// Unknown means that the database does not have enough information to tell.
	Unknown Answer = "unknown"
)

// Outcome answers the question "was this event delivered?" for one subscriber. inspect.Show returns
// the outcomes in inspect.Detail.Outcomes.
type Outcome struct {
	// Subscriber is the subscriber's name.
	Subscriber string `json:"subscriber"`
	// Answer says whether the subscriber has received the event.
	Answer Answer `json:"answer"`
	// Reason is a human-readable explanation. It is always set for [Unknown].
	Reason string `json:"reason,omitempty"`
	// Outstanding is the state of the delivery. It is nil unless the answer is [Outstanding].
	Outstanding *states.Delivery `json:"outstanding,omitempty"`
	// CanResend is true if actions.Resend would send the event to this subscriber.
	CanResend bool `json:"can_resend,omitempty"`
	// Withdrawal is set if an operator has stopped the delivery. The answer is then [Outstanding]
	// while its dead letter exists, and [Discarded] after that. Any other answer means that only
	// replays and resends are stopped.
	Withdrawal *states.Withdrawal `json:"withdrawal,omitempty"`
}

// Failed reports whether the delivery is retrying or dead.
func (o Outcome) Failed() bool {
	return o.Outstanding != nil && (o.Outstanding.State == states.Retrying || o.Outstanding.State == states.Dead)
}

// Event is an event with its state and its history.
type Event struct {
	*states.Derived
	Failures  []eventsdb.AttemptsOfRow
	Stopped   map[string]string // why a subscriber currently receives no events
	Unclaimed bool              // it is a dead letter because its type has no subscriber
}

// Outcomes returns the event's outcome for each subscriber, sorted by name.
func Outcomes(ctx context.Context, r *states.Roster, d *Event) ([]Outcome, error) {
	history, err := readSubscriptionHistory(ctx, r.Queries, d)
	if err != nil {
		return nil, err
	}
	rows, err := r.Queries.SubscribersOfEvent(ctx, d.ID)
	if err != nil {
		return nil, err
	}
	registered := make(map[string]eventsdb.SubscribersOfEventRow)
	for _, row := range rows {
		registered[row.Name] = row
	}

	deadInRow := slices.ContainsFunc(d.Outstanding, func(l states.Delivery) bool {
		return (l.FromEventRow || l.Subscriber == groups.OwnPoller) && l.State == states.Dead
	})
	var all []Outcome
	for _, m := range r.MembersWhere(func(m *states.Member) bool { return m.Name != "" }) {
		current := registered[m.Name]
		o := Outcome{Subscriber: m.Name}
		switch outstanding := d.OutstandingFor(m.Name); {
		case len(outstanding) > 0:
			o = d.outcomeOf(outstanding[0])
		case current.Withheld && current.Wanted && deadInRow:
			// The event is a dead letter from before Outbox adopted the service's table. The
			// subscriber skipped it when it first started.
			o.Answer = Outstanding
			o.Outstanding = &states.Delivery{Subscriber: m.Name, State: states.Waiting}
			o.Reason = "it gets this adopted dead letter when an operator retries it"
		case m.Missing != m.MissingSince.Valid:
			o.Answer = Unknown
			o.Reason = "the running worker has not registered its subscribers"
		default:
			v := history.verdictFor(current, history.subscriptionsOf(m.Name))
			o.Withdrawal = d.WithdrawalFor(m.Name)
			switch w := o.Withdrawal; {
			case w == nil:
			case d.Stops[m.Name].State == stops.Discarded, w.Discarded && v.answer == NotSubscribed:
				v = verdict{Discarded, stoppedBy(w)}
			case v.answer != Unknown:
				v.reason = stoppedBy(w)
			}
			o.Answer = v.answer
			o.Reason = v.reason
			o.CanResend = slices.Contains(d.DoneBy, m.Name) && !m.OwnPoller && !history.skipsNow(m.Name)
		}
		if o.Outstanding != nil && o.Outstanding.Request.Valid {
			o.Reason = strings.TrimPrefix(o.Reason+"; it may have been delivered before a resend or replay", "; ")
		}
		all = append(all, o)
	}

	awaiting, err := standbysAwaiting(ctx, r, d.ID)
	if err != nil {
		return nil, err
	}
	return withStandbys(history.withRetired(all), awaiting), nil
}

// withRetired adds the outcomes of the subscribers that a move or a merge has removed, if they may
// have received the event. A subscriber that has had the same name takes over such an outcome.
func (h *subscriptionHistory) withRetired(all []Outcome) []Outcome {
	for _, s := range h.subscriptions {
		timeline := h.retired(s)
		if timeline == nil || !timeline[0].RecordedAt.Time.Equal(s.RecordedAt.Time) {
			continue
		}
		v := h.verdictFor(eventsdb.SubscribersOfEventRow{Name: s.Subscriber, Served: timeline[len(timeline)-1].Served}, timeline)
		i := slices.IndexFunc(all, func(o Outcome) bool { return o.Subscriber == s.Subscriber })
		if i < 0 {
			i = slices.IndexFunc(all, func(o Outcome) bool { return h.wasCalled(o.Subscriber, s.Subscriber) })
		}
		switch {
		case v.answer == NotSubscribed:
		case i < 0:
			all = append(all, Outcome{Subscriber: s.Subscriber, Answer: v.answer, Reason: v.reason})
		case all[i].Answer == NotSubscribed, all[i].Answer == Unknown && v.answer == Delivered:
			all[i].Answer = v.answer
			all[i].Reason = v.reason
		}
	}
	return all
}

// standbysAwaiting returns the subscribers that will receive the event when a standby replica takes
// over. Such a standby subscribes to types that the active workers skip: see status.Awaited.
func standbysAwaiting(ctx context.Context, r *states.Roster, id int64) (subscribers []string, err error) {
	groups := make(map[string]bool)
	for _, m := range r.Members {
		groups[m.GroupName] = true
	}
	err = batch.Each(ctx, slices.Collect(maps.Keys(groups)), func(ctx context.Context, group string) error {
		bySubscriber, err := periods.Read(ctx, r.Queries, group)
		if err != nil {
			return err
		}
		list := slices.Concat(slices.Collect(maps.Values(bySubscriber))...)
		return batch.Each(ctx, list, func(ctx context.Context, period periods.Period) error {
			skipped, err := period.Skipped(ctx, r.Queries, id)
			if skipped {
				subscribers = append(subscribers, period.Subscriber)
			}
			return err
		})
	})
	return subscribers, err
}

// withStandbys changes "not subscribed" to "outstanding" for the subscribers in awaiting. It also
// adds those subscribers that exist only in the standby's version.
func withStandbys(all []Outcome, awaiting []string) []Outcome {
	for _, name := range awaiting {
		waiting := Outcome{
			Subscriber:  name,
			Answer:      Outstanding,
			Reason:      "a new version that subscribes to this type gets the event when it takes over",
			Outstanding: &states.Delivery{Subscriber: name, State: states.Waiting},
		}
		i := slices.IndexFunc(all, func(o Outcome) bool { return o.Subscriber == name })
		switch {
		case i < 0:
			all = append(all, waiting)
		case all[i].Answer == NotSubscribed:
			all[i] = waiting
		}
	}
	slices.SortFunc(all, func(a, b Outcome) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	return all
}

// outcomeOf returns the outcome for a subscriber that has yet to receive the event.
func (d *Event) outcomeOf(l states.Delivery) Outcome {
	o := Outcome{Subscriber: l.Subscriber, Answer: Outstanding, Outstanding: &l}
	if why := d.Stopped[l.Subscriber]; why != "" {
		o.Reason = l.Subscriber + " " + why
	}
	if w := d.WithdrawalFor(l.Subscriber); w != nil && l.State != states.Dead && !l.Request.Valid {
		o.Reason = strings.TrimSuffix(stoppedBy(w)+"; "+o.Reason, "; ")
		o.Withdrawal = w
	}
	return o
}

func stoppedBy(w *states.Withdrawal) string {
	return "withdrawn by " + w.By + ", action " + w.Action.String()
}
