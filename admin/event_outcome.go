package admin

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/internal/operate/delivery"
)

// Answer says whether a subscriber has received an event.
type Answer string

// The answers of an [Outcome].
const (
	// AnswerDelivered means that the subscriber's handler or sink accepted the event.
	AnswerDelivered Answer = "delivered"
	// AnswerNotSubscribed means that the event was not delivered to the subscriber, and that no
	// delivery is outstanding.
	AnswerNotSubscribed Answer = "not_subscribed"
	// AnswerOutstanding means that the delivery is waiting, held, retrying or dead.
	AnswerOutstanding Answer = "outstanding"
	// AnswerDiscarded means that an operator discarded the subscriber's dead letter.
	AnswerDiscarded Answer = "discarded"
	// AnswerUnknown means that the database does not have enough information to tell.
	AnswerUnknown Answer = "unknown"
)

// Outcome answers the question "was this event delivered?" for one subscriber. [Show] returns the
// outcomes in [Detail].Outcomes.
type Outcome struct {
	// Subscriber is the subscriber's name.
	Subscriber string `json:"subscriber"`
	// Answer says whether the subscriber has received the event.
	Answer Answer `json:"answer"`
	// Reason is a human-readable explanation. It is always set for [AnswerUnknown].
	Reason string `json:"reason,omitempty"`
	// Outstanding is the state of the delivery. It is nil unless the answer is [AnswerOutstanding].
	Outstanding *Lack `json:"outstanding,omitempty"`
	// CanResend is true if [Resend] would send the event to this subscriber.
	CanResend bool `json:"can_resend,omitempty"`
	// Withdrawal is set if an operator has withdrawn the delivery. The answer is then
	// [AnswerOutstanding] while its dead letter exists, and [AnswerDiscarded] after that. It is
	// [AnswerNotSubscribed] if the subscriber got the type too late to have a dead letter.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`
}

// Failed reports whether the delivery is retrying or dead.
func (o Outcome) Failed() bool {
	return o.Outstanding != nil && (o.Outstanding.State == Retrying || o.Outstanding.State == Dead)
}

// Unclaimed reports whether the event is a dead letter because its type has no subscriber. [Retry]
// does not change such a dead letter.
func (d *Detail) Unclaimed() bool {
	return slices.ContainsFunc(d.LackedBy, func(l Lack) bool { return l.Subscriber == "" && !l.fromEventRow })
}

// deliveredTo reports whether all the given subscribers are known to have received the event.
func (d *Detail) deliveredTo(subscribers []string) bool {
	for _, name := range subscribers {
		delivered := func(o Outcome) bool { return o.Subscriber == name && o.Answer == AnswerDelivered }
		if !slices.ContainsFunc(d.Outcomes, delivered) {
			return false
		}
	}
	return true
}

// outcomeOf converts the outcome for one of the event's subscribers.
func (d *Detail) outcomeOf(found delivery.Outcome) Outcome {
	o := Outcome{Subscriber: found.Subscriber, Answer: Answer(found.Answer), Reason: found.Reason, CanResend: found.CanResend}
	o.Withdrawal = (*Withdrawal)(found.Withdrawal)
	if found.Outstanding == nil {
		return o
	}

	l := lackOf(*found.Outstanding)
	// l has no attempt counts. Take them from d.LackedBy, or from d itself if the failure applies
	// to the whole event.
	i := slices.IndexFunc(d.LackedBy, func(counted Lack) bool { return counted.Subscriber == l.Subscriber })
	switch {
	case i >= 0:
		l = d.LackedBy[i]
	case l.State == Retrying:
		l.Attempts = d.Attempts
		l.AttemptsLeft = d.AttemptsLeft
		l.LaterWaiting = d.LaterWaiting
	case l.State == Dead:
		l.Attempts = d.Attempts
		l.Withdrawal = d.Withdrawal
	}
	o.Withdrawal = cmp.Or(l.Withdrawal, o.Withdrawal)
	o.Outstanding = &l
	return o
}
