package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// outcomes returns the event's outcome for each subscriber, sorted by name.
func (r *roster) outcomes(ctx context.Context, d *Detail, s *eventState) ([]Outcome, error) {
	history, err := readSubscriptionHistory(ctx, r.q, d)
	if err != nil {
		return nil, err
	}
	rows, err := r.q.SubscribersOfEvent(ctx, d.ID)
	if err != nil {
		return nil, err
	}
	registered := make(map[string]eventsdb.SubscribersOfEventRow)
	for _, row := range rows {
		registered[row.Name] = row
	}

	deadInRow := slices.ContainsFunc(s.outstanding, func(l Lack) bool { return l.fromEventRow && l.State == Dead })
	var all []Outcome
	for _, m := range r.membersWhere(func(m *member) bool { return m.Name != "" }) {
		current := registered[m.Name]
		o := Outcome{Subscriber: m.Name}
		switch outstanding := s.outstandingFor(m.Name); {
		case len(outstanding) > 0:
			o = d.outstanding(outstanding[0])
		case current.Withheld && current.Wanted && deadInRow:
			// The event is a dead letter from before Outbox adopted the service's table. The
			// subscriber skipped it when it first started.
			o.Answer = AnswerOutstanding
			o.Outstanding = &Lack{Subscriber: m.Name, State: Waiting}
			o.Reason = "it gets this adopted dead letter when an operator retries it"
		case m.missing != m.MissingSince.Valid:
			o.Answer = AnswerUnknown
			o.Reason = "the running worker has not registered its subscribers"
		default:
			v := history.verdictFor(current, history.subscriptionsOf(m.Name))
			o.Answer = v.answer
			o.Reason = v.reason
			o.CanResend = slices.Contains(s.doneBy, m.Name) && !m.OwnPoller && !history.skipsNow(m.Name)
		}
		if (o.Answer == AnswerOutstanding || o.Answer == AnswerDiscarded) && history.mayHaveRepeated(m.Name) {
			o.Reason = strings.TrimPrefix(o.Reason+"; it may have been delivered before a resend or replay", "; ")
		}
		all = append(all, o)
	}

	awaiting, err := r.standbysAwaiting(ctx, d.ID)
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
		v := h.verdictFor(eventsdb.SubscribersOfEventRow{Name: s.Subscriber}, timeline)
		i := slices.IndexFunc(all, func(o Outcome) bool { return o.Subscriber == s.Subscriber })
		if i < 0 {
			i = slices.IndexFunc(all, func(o Outcome) bool { return h.wasCalled(o.Subscriber, s.Subscriber) })
		}
		switch {
		case v.answer == AnswerNotSubscribed:
		case i < 0:
			all = append(all, Outcome{Subscriber: s.Subscriber, Answer: v.answer, Reason: v.reason})
		case all[i].Answer == AnswerNotSubscribed, all[i].Answer == AnswerUnknown && v.answer == AnswerDelivered:
			all[i].Answer = v.answer
			all[i].Reason = v.reason
		}
	}
	return all
}

// standbysAwaiting returns the subscribers that will receive the event when a standby replica takes
// over. Such a standby subscribes to types that the active workers skip: see [Awaited].
func (r *roster) standbysAwaiting(ctx context.Context, id int64) (subscribers []string, err error) {
	groups := make(map[string]bool)
	for _, m := range r.members {
		groups[m.GroupName] = true
	}
	for group := range groups {
		bySubscriber, err := periods.Read(ctx, r.q, group)
		if err != nil {
			return nil, err
		}
		for _, period := range slices.Concat(slices.Collect(maps.Values(bySubscriber))...) {
			skipped, err := period.Skipped(ctx, r.q, id)
			if err != nil {
				return nil, err
			}
			if skipped {
				subscribers = append(subscribers, period.Subscriber)
			}
		}
	}
	return subscribers, nil
}

// withStandbys changes "not subscribed" to "outstanding" for the subscribers in awaiting. It also
// adds those subscribers that exist only in the standby's release.
func withStandbys(all []Outcome, awaiting []string) []Outcome {
	for _, name := range awaiting {
		waiting := Outcome{
			Subscriber:  name,
			Answer:      AnswerOutstanding,
			Reason:      "a new release that subscribes to this type gets the event when it takes over",
			Outstanding: &Lack{Subscriber: name, State: Waiting},
		}
		i := slices.IndexFunc(all, func(o Outcome) bool { return o.Subscriber == name })
		switch {
		case i < 0:
			all = append(all, waiting)
		case all[i].Answer == AnswerNotSubscribed:
			all[i] = waiting
		}
	}
	slices.SortFunc(all, func(a, b Outcome) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	return all
}
