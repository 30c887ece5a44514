package inspect

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/states"
)

// Unclaimed reports whether the event is a dead letter because its type has no subscriber.
// actions.Retry does not change such a dead letter.
func (d *Detail) Unclaimed() bool {
	return slices.ContainsFunc(d.LackedBy, func(l states.Delivery) bool { return l.Subscriber == "" && !l.FromEventRow })
}

// deliveredTo reports whether all the given subscribers are known to have received the event.
func (d *Detail) deliveredTo(subscribers []string) bool {
	for _, name := range subscribers {
		delivered := func(o delivery.Outcome) bool { return o.Subscriber == name && o.Answer == delivery.Delivered }
		if !slices.ContainsFunc(d.Outcomes, delivered) {
			return false
		}
	}
	return true
}

// completeOutcome adds the attempts and the withdrawal to the outcome of an outstanding delivery.
func (d *Detail) completeOutcome(o *delivery.Outcome) {
	if o.Outstanding == nil {
		return
	}

	l := *o.Outstanding
	// l has no attempt counts. Take them from d.LackedBy, or from d itself if the failure applies
	// to the whole event.
	i := slices.IndexFunc(d.LackedBy, func(counted states.Delivery) bool { return counted.Subscriber == l.Subscriber })
	switch {
	case i >= 0:
		l = d.LackedBy[i]
	case l.State == states.Retrying:
		l.Attempts = d.Attempts
		l.AttemptsLeft = d.AttemptsLeft
		l.LaterWaiting = d.LaterWaiting
	case l.State == states.Dead:
		l.Attempts = d.Attempts
		l.Withdrawal = d.Withdrawal
	}
	o.Withdrawal = cmp.Or(l.Withdrawal, o.Withdrawal)
	o.Outstanding = &l
}
