package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// verdict says whether a subscriber received an event whose delivery is no longer
// outstanding. Successful deliveries are not recorded, so the verdict is inferred from the
// subscriber's subscriptions: the time spans in which its name and event types did not change.
// Four rules apply:
//
//  1. The subscriber read the event during the last subscription that began while the event was
//     still unread. It handled the event if the types matched, and skipped it otherwise.
//  2. A row in events.outbox_owed is removed only by a success or a discard. So a skipped event was
//     delivered after all if it got such a row later. The history lists the rows of deploys, and
//     events.outbox_mark.served has all that have succeeded since schema 29.
//  3. If two histories are possible and their answers differ, the answer is unknown.
//  4. A move or merge records the events that it reassigns, which overrides rules 1 and 2.
type verdict struct {
	answer Answer
	reason string
}

func unknownBecause(reason string) verdict { return verdict{Unknown, reason} }

// or combines two verdicts of which either could be true (rule 3). If they disagree, the result is
// unknown, with doubt as its reason.
func (v verdict) or(other verdict, doubt string) verdict {
	if v.answer == other.answer || v.answer == Unknown {
		return v
	}
	return unknownBecause(doubt)
}

// then returns the verdict after the subscriber has read the event a second time. next is the
// verdict for that second read alone.
func (v verdict) then(next verdict) verdict {
	switch {
	case next.answer == NotSubscribed && v.answer == Delivered:
		return unknownBecause("it stopped taking received events, perhaps before it had handled this one")
	case next.answer == NotSubscribed:
		return v
	}
	return next
}

// verdictBuilder steps through one subscriber's history, and updates the verdict as it goes.
type verdictBuilder struct {
	*subscriptionHistory
	subscriber eventsdb.SubscribersOfEventRow
	timeline   []subscription // the subscriber's subscriptions, oldest first
	verdict    verdict
}

// verdictFor infers whether subscriber, whose subscriptions are in timeline, received the event.
func (h *subscriptionHistory) verdictFor(subscriber eventsdb.SubscribersOfEventRow, timeline []subscription) verdict {
	switch {
	case h.unavailable != "":
		return unknownBecause(h.unavailable)
	case len(timeline) == 0 || !slices.Equal(timeline[len(timeline)-1].Types, subscriber.Types):
		return unknownBecause("the history of its subscriptions is incomplete")
	}

	b := &verdictBuilder{subscriptionHistory: h, subscriber: subscriber, timeline: timeline}
	b.verdict = unknownBecause("the event is older than the history of subscriptions")
	for i, s := range timeline {
		b.applyRead(s)
		b.applyOwed(s)
		b.applyMove(s)
		b.applyDeletion(i)
	}
	if subscriber.Served && b.verdict.answer != Delivered {
		return b.servedVerdict()
	}
	if b.verdict.answer == NotSubscribed && b.verdict.reason != reasonCeded {
		b.checkSkip()
	}
	return b.verdict
}

// servedVerdict returns the verdict for an owed row that has succeeded. A subscriber also succeeds
// if it skips an event from another service.
func (b *verdictBuilder) servedVerdict() (v verdict) {
	for _, s := range b.timeline {
		if s.matches {
			v = cmp.Or(v, s.onRead).or(s.onRead, "it has changed whether it takes received events")
		}
	}
	return cmp.Or(v, verdict{answer: Delivered})
}

// during reports whether at falls within the subscription b.timeline[i].
func (b *verdictBuilder) during(i int, at time.Time) bool {
	ended := i+1 < len(b.timeline) && !at.Before(b.timeline[i+1].RecordedAt.Time)
	return !ended && !at.Before(b.timeline[i].RecordedAt.Time)
}

const reasonReusedID = "the record is older than this event, and may mean another one with its id"

// predatesEvent reports whether a record is older than the event. In that case, either the event's
// id was reused after a restore, or the publisher chose an occurred_at in the future.
func (b *verdictBuilder) predatesEvent(recorded time.Time) bool {
	return recorded.Before(b.event.OccurredAt)
}

// conclude sets the verdict to v, based on a record that names the event's id. A record that
// predates the event may refer to another event, so it only makes v a possibility.
func (b *verdictBuilder) conclude(v verdict, recorded time.Time) {
	if b.predatesEvent(recorded) {
		v = b.verdict.or(v, reasonReusedID)
	}
	b.verdict = v
}

// applyRead applies rule 1 of [verdict] to s.
func (b *verdictBuilder) applyRead(s subscription) {
	switch {
	case !s.Unpublished:
		// The event was published too early for this subscription to read it.
	case s.Unread && b.subscriber.Withheld:
		// The event was a dead letter when the subscriber stopped being a row reader. That marked
		// it as processed, whether or not the subscriber had read it.
		skipped := verdict{answer: NotSubscribed}
		b.verdict = s.onRead.or(skipped, "the event was a dead letter when its progress was converted")
	case s.Unread:
		b.verdict = s.onRead
	case s.MaybeUnread:
		b.verdict = b.verdict.or(s.onRead, "its types changed while its backlog was too large to record")
	case b.predatesEvent(s.RecordedAt.Time):
		b.verdict = b.verdict.or(s.onRead, reasonReusedID)
	}
}

// applyOwed applies rule 2 of [verdict] to the rows that events.outbox_owed had when s
// began.
func (b *verdictBuilder) applyOwed(s subscription) {
	readAgain := b.verdict.then(s.onRead)
	claimed := s.Unclaimed && !b.event.Unclaimed
	switch {
	case !s.matches:
	case s.Owed, claimed && !b.claimContested(s):
		b.conclude(readAgain, s.RecordedAt.Time)
	case claimed:
		b.verdict = b.verdict.or(readAgain, "the event had no subscriber, and this one may have claimed it")
	case s.MaybeOwed:
		b.verdict = b.verdict.or(readAgain, "a deploy changed its types, and the new version may have received this event")
	}
}

const reasonCeded = "a deploy left this event to another subscriber"

// applyMove applies rule 4 of [verdict] to s.
func (b *verdictBuilder) applyMove(s subscription) {
	switch {
	case s.Inherited && !s.Owed:
		b.verdict = unknownBecause("a merged subscriber or an earlier version has settled it")
	case s.Ceded:
		b.conclude(verdict{NotSubscribed, reasonCeded}, s.RecordedAt.Time)
	}
}

// claimContested reports whether it is uncertain that s claimed the event. An event without a
// subscriber stays a dead letter until a new subscriber claims it. But another worker program may
// have claimed it first, or an operator may have discarded it.
func (b *verdictBuilder) claimContested(s subscription) bool {
	return b.event.Stops[stops.Whole].Applies() || slices.ContainsFunc(b.subscriptions, func(other subscription) bool {
		return other.Unclaimed && other.matches && !other.RegisteredAt.Time.Equal(s.RegisteredAt.Time)
	})
}

// applyDeletion checks whether an apparent success during b.timeline[i] was really a deleted dead
// letter. The two can look alike: if another group still needs the event, a trigger on
// events.outbox cancels the DELETE and sets published_at, as a row reader's success does.
func (b *verdictBuilder) applyDeletion(i int) {
	d := b.event
	publishedHere := d.PublishedAt != nil && b.during(i, *d.PublishedAt) && b.timeline[i].GroupName == ""
	if !publishedHere || d.RetryCount < schema.DeadRetryCount || b.verdict.answer != Delivered {
		return
	}
	namedSince := slices.ContainsFunc(b.timeline[i:], func(s subscription) bool { return s.GroupName != "" })
	if b.subscriber.Marked && !namedSince {
		// The subscriber's bit in events.outbox_mark proves that it processed the event. That does
		// not hold if its group was given a name later, because the backfill after the rename may
		// have set the bit.
		return
	}
	b.verdict = unknownBecause("after its failures it either succeeded, or a DELETE removed it")
}

// checkSkip double-checks the verdict "not subscribed". It looks for signs that a subscriber of
// this name was called anyway.
func (b *verdictBuilder) checkSkip() {
	predecessor := slices.ContainsFunc(b.subscriptions, func(s subscription) bool {
		// Compare the names without their group, because the group may have been renamed.
		sameName := slices.ContainsFunc(b.timeline, func(own subscription) bool {
			return groups.Local(own.GroupName, own.Name) == groups.Local(s.GroupName, s.Name) || own.Name == s.Subscriber
		})
		givenUp := s.ForgottenAt.Valid && b.retired(s) == nil
		return sameName && s.matches && givenUp && !b.predatesEvent(s.ForgottenAt.Time)
	})

	switch {
	case predecessor:
		b.verdict = unknownBecause("a forgotten subscriber of this name may have received it")
	case slices.ContainsFunc(b.event.Failures, func(f eventsdb.AttemptsOfRow) bool { return f.Subscriber == b.subscriber.Name }):
		b.verdict = unknownBecause("an attempt failed, and its subscriptions do not explain what followed")
	case b.subscriber.Wanted && b.verdict.reason == "":
		b.verdict.reason = "it subscribed to this type later"
	}
}
