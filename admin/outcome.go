package admin

import (
	"slices"
)

// Answer says whether a subscriber has got an event.
type Answer string

// The answers of an [Outcome].
const (
	AnswerDelivered     Answer = "delivered"      // its handler or sink has accepted the event
	AnswerNotSubscribed Answer = "not_subscribed" // it was not called, and is not waiting for the event
	AnswerOutstanding   Answer = "outstanding"    // a delivery is waiting, held, retrying or dead
	AnswerDiscarded     Answer = "discarded"      // an operator has discarded its dead letter
	AnswerUnknown       Answer = "unknown"        // the database cannot tell
)

// Outcome is what became of an event for one subscriber.
type Outcome struct {
	Subscriber string `json:"subscriber"`
	Answer     Answer `json:"answer"`
	// Reason explains the answer to a person. [AnswerUnknown] always has one.
	Reason string `json:"reason,omitempty"`
	// Outstanding is the state of the delivery. It is nil unless the answer is [AnswerOutstanding].
	Outstanding *Lack `json:"outstanding,omitempty"`
	// CanResend says that [Resend] would send the event to this subscriber.
	CanResend bool `json:"can_resend,omitempty"`
}

// Failed reports whether the subscriber is retrying the event, or has it as a dead letter.
func (o Outcome) Failed() bool {
	return o.Outstanding != nil && (o.Outstanding.State == Retrying || o.Outstanding.State == Dead)
}

// Unclaimed reports whether the event is a dead letter because nobody subscribes to its type.
// [Retry] leaves such a dead letter alone.
func (d *Detail) Unclaimed() bool {
	return slices.ContainsFunc(d.LackedBy, func(l Lack) bool { return l.Subscriber == "" && !l.inRow })
}

// outcomes returns the outcome for each subscriber, by name.
func (r *roster) outcomes(d *Detail, s *standing) []Outcome {
	var all []Outcome
	for _, m := range r.where(func(m *member) bool { return m.Name != "" }) {
		if lacks := s.of(m.Name); len(lacks) > 0 {
			all = append(all, d.outstanding(lacks[0]))
		} else if slices.Contains(d.Has, m.Name) {
			all = append(all, Outcome{Subscriber: m.Name, Answer: AnswerUnknown, Reason: "handled or skipped it", CanResend: true})
		}
	}
	return all
}

// outstanding returns the outcome for a subscriber that has yet to get the event.
func (d *Detail) outstanding(l Lack) Outcome {
	i := slices.IndexFunc(d.LackedBy, func(counted Lack) bool { return counted.Subscriber == l.Subscriber })
	switch {
	case i >= 0:
		l = d.LackedBy[i]
	case l.State == Retrying: // in the event's own row
		l.Attempts = d.Attempts
		l.LaterWaiting = d.LaterWaiting
	case l.State == Dead:
		l.Attempts = d.Attempts
	}
	o := Outcome{Subscriber: l.Subscriber, Answer: AnswerOutstanding, Outstanding: &l}
	if why := d.Stopped[l.Subscriber]; why != "" {
		o.Reason = l.Subscriber + " " + why
	} else if slices.Contains(d.KeptFor, l.Subscriber) {
		o.Reason = l.Subscriber + " is missing"
	}
	return o
}
