package admin

import (
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
)

// verdict says whether a subscriber got an event that is not outstanding for it. No success is
// stored, so the verdict is derived from these rules:
//
//  1. The subscriber read the event under the last subscription at whose start it was unread. It
//     handled the event if the types matched, and skipped it otherwise.
//  2. An owed row ends only with a success or a discard. So a skipped event was delivered after all
//     if it was owed later: for a standby, by a claim, or by an operator's action.
//  3. Where two courses are possible and their answers differ, the answer is unknown.
type verdict struct {
	answer Answer
	reason string
}

func unknownBecause(reason string) verdict { return verdict{AnswerUnknown, reason} }

// or returns the verdict if either v or other is true.
func (v verdict) or(other verdict, doubt string) verdict {
	if v.answer == other.answer || v.answer == AnswerUnknown {
		return v
	}
	return unknownBecause(doubt)
}

// then returns the verdict after the subscriber has read the event once more.
func (v verdict) then(next verdict) verdict {
	switch {
	case next.answer == AnswerNotSubscribed && v.answer == AnswerDelivered:
		return unknownBecause("it stopped taking received events, perhaps before it had handled this one")
	case next.answer == AnswerNotSubscribed:
		return v
	}
	return next
}

const (
	// mostActions is the limit of the query ActionsOn.
	mostActions = 100
	// deadRetryCount is the least retry_count of a dead letter.
	deadRetryCount = 10
)

// inquiry derives the verdict for one subscriber.
type inquiry struct {
	*subscriptionHistory
	subscriber eventsdb.SubscribersOfEventRow
	own        []subscription
	verdict    verdict
}

func (h *subscriptionHistory) verdictFor(subscriber eventsdb.SubscribersOfEventRow) verdict {
	own := h.of(subscriber.Name)
	switch {
	case h.unavailable != "":
		return unknownBecause(h.unavailable)
	case len(own) == 0 || !slices.Equal(own[len(own)-1].Types, subscriber.Types):
		return unknownBecause("the history of its subscriptions is incomplete")
	case len(h.event.Actions) >= mostActions:
		return unknownBecause("operators have changed this event too often to follow")
	}
	in := &inquiry{subscriptionHistory: h, subscriber: subscriber, own: own}
	in.verdict = unknownBecause("the event is older than the history of subscriptions")
	for i, s := range own {
		in.followRead(s)
		in.followOwed(s)
		in.followDeletion(i)
		in.followActions(i)
	}
	if in.verdict.answer == AnswerNotSubscribed {
		in.checkSkip()
	}
	return in.verdict
}

// during reports whether a time falls into the subscription in.own[i].
func (in *inquiry) during(i int, at time.Time) bool {
	ended := i+1 < len(in.own) && !at.Before(in.own[i+1].RecordedAt.Time)
	return !ended && !at.Before(in.own[i].RecordedAt.Time)
}

const reusedID = "the record is older than this event, and may mean another one with its id"

// predates reports whether a record is older than the event. Either the event's id has come again
// after a restore, or the publisher has chosen a time in the future.
func (in *inquiry) predates(recorded time.Time) bool { return recorded.Before(in.event.OccurredAt) }

// conclude sets the verdict by a record that names the event's id.
func (in *inquiry) conclude(v verdict, recorded time.Time) {
	if in.predates(recorded) {
		v = in.verdict.or(v, reusedID)
	}
	in.verdict = v
}

// followRead applies rule 1.
func (in *inquiry) followRead(s subscription) {
	switch {
	case !s.Unpublished:
	case s.Unread && in.subscriber.Withheld: // naming its group has set the bit, read or not
		in.verdict = s.onRead.or(verdict{answer: AnswerNotSubscribed}, "the event was a dead letter when its group was named")
	case s.Unread:
		in.verdict = s.onRead
	case s.MaybeUnread:
		in.verdict = in.verdict.or(s.onRead, "its types changed while its backlog was too large to record")
	case in.predates(s.RecordedAt.Time):
		in.verdict = in.verdict.or(s.onRead, reusedID)
	}
}

// followOwed applies rule 2 to the start of a subscription.
func (in *inquiry) followOwed(s subscription) {
	readAgain := in.verdict.then(s.onRead)
	claimed := s.Unclaimed && !in.event.Unclaimed()
	switch {
	case !s.matches:
	case s.Owed, claimed && !in.claimContested(s):
		in.conclude(readAgain, s.RecordedAt.Time)
	case claimed:
		in.verdict = in.verdict.or(readAgain, "the event had no subscriber, and this one may have claimed it")
	case s.MaybeOwed:
		in.verdict = in.verdict.or(readAgain, "a deploy changed its types, and the new release may have got this event")
	}
}

// claimContested reports whether something else can have taken nobody's dead letter: another
// program's claim, or a discard.
func (in *inquiry) claimContested(s subscription) bool {
	return in.event.GivenUp("") || slices.ContainsFunc(in.subscriptions, func(other subscription) bool {
		return other.Unclaimed && other.matches && !other.RegisteredAt.Time.Equal(s.RegisteredAt.Time)
	})
}

// followDeletion looks for the deletion of a dead letter in the event's own row. While another
// group needs the event, that sets published_at, as a success of the unnamed group does.
func (in *inquiry) followDeletion(i int) {
	d := in.event
	publishedHere := d.PublishedAt != nil && in.during(i, *d.PublishedAt) && in.own[i].GroupName == ""
	if !publishedHere || d.RetryCount < deadRetryCount || in.verdict.answer != AnswerDelivered {
		return
	}
	namedSince := slices.ContainsFunc(in.own[i:], func(s subscription) bool { return s.GroupName != "" })
	if in.subscriber.Marked && !namedSince {
		return // the bit is its own outcome; in a group that was named since, a walk may have set it
	}
	var lastFailure time.Time
	for _, f := range d.Failures {
		if f.Subscriber == in.subscriber.Name || f.Subscriber == in.own[i].Name {
			lastFailure = f.At
		}
	}
	retried := false
	for _, a := range d.Actions {
		if !slices.Contains(a.Subscribers, "") {
			continue
		}
		if a.Verb == VerbDiscard && !a.At.Before(*d.PublishedAt) {
			in.verdict = verdict{AnswerDiscarded, "by " + a.By}
			return
		}
		retried = a.Verb == VerbRetry && a.At.After(lastFailure)
	}
	if !retried {
		in.verdict = unknownBecause("after its failures it either succeeded, or a DELETE gave it up")
	}
}

// followActions applies rule 2 to what operators did during a subscription.
func (in *inquiry) followActions(i int) {
	s := in.own[i]
	var discardedAt time.Time
	for _, a := range in.event.Actions {
		switch {
		case !in.during(i, a.At):
		case a.Verb == VerbDiscard && slices.Contains(a.Subscribers, "") && in.verdict.answer == AnswerDiscarded:
			discardedAt = a.At
		case !slices.Contains(a.Subscribers, s.Name):
		case a.Verb == VerbDiscard:
			discardedAt = a.At
			in.conclude(verdict{AnswerDiscarded, "by " + a.By}, a.At)
		case s.matches:
			in.conclude(in.verdict.then(s.onRead), a.At)
		}
	}
	for _, replay := range in.replays {
		overlaps := in.during(i, replay.BeganAt.Time) || in.during(i, replay.EndedAt.Time)
		if overlaps && s.matches && replay.Subscriber == s.Name && replay.EndedAt.Time.After(discardedAt) {
			in.followReplay(i, replay, discardedAt)
		}
	}
}

func (in *inquiry) followReplay(i int, replay eventsdb.ReplaysReachingRow, discardedAt time.Time) {
	readAgain := in.verdict.then(in.own[i].onRead)
	included := replay.Since.Valid && !in.event.OccurredAt.Before(replay.Since.Time) && !in.subscriber.Withheld
	undisturbed := in.during(i, replay.BeganAt.Time) && in.during(i, replay.EndedAt.Time) && replay.BeganAt.Time.After(discardedAt)
	if included && undisturbed {
		in.conclude(readAgain, replay.BeganAt.Time)
		return
	}
	in.verdict = in.verdict.or(readAgain, "a replay may have included this event")
}

// checkSkip looks for signs that a subscriber of this name was called all the same.
func (in *inquiry) checkSkip() {
	predecessor := slices.ContainsFunc(in.subscriptions, func(s subscription) bool {
		sameName := slices.ContainsFunc(in.own, func(own subscription) bool { // the group may have been renamed
			return localName(own.GroupName, own.Name) == localName(s.GroupName, s.Name) || own.Name == s.Subscriber
		})
		return sameName && s.matches && s.ForgottenAt.Valid && !in.predates(s.ForgottenAt.Time)
	})
	switch {
	case predecessor:
		in.verdict = unknownBecause("a forgotten subscriber of this name may have got it")
	case slices.ContainsFunc(in.event.Failures, func(f Failure) bool { return f.Subscriber == in.subscriber.Name }):
		in.verdict = unknownBecause("an attempt failed, and its subscriptions do not explain what followed")
	case in.subscriber.Wanted && in.verdict.reason == "":
		in.verdict.reason = "it subscribed to this type later"
	}
}

// repeated reports whether an operator may have asked for the event once more for a subscriber.
func (h *subscriptionHistory) repeated(subscriber string) bool {
	names := []string{subscriber}
	for _, s := range h.of(subscriber) {
		names = append(names, s.Name)
	}
	isOwn := func(name string) bool { return slices.Contains(names, name) }
	resent := slices.ContainsFunc(h.event.Actions, func(a Action) bool {
		return a.Verb == VerbResend && slices.ContainsFunc(a.Subscribers, isOwn)
	})
	return resent || slices.ContainsFunc(h.replays, func(r eventsdb.ReplaysReachingRow) bool {
		return isOwn(r.Subscriber) && r.EndedAt.Time.After(h.event.OccurredAt)
	})
}
