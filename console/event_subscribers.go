package console

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// deliveryRow shows, on an event's page, the outcome of the event for one subscriber.
type deliveryRow struct {
	Name, Icon, Answer, Note, Error string
	Actions                         eventActions
}

// eventActions are the buttons for one subscriber's delivery, or for the whole event.
type eventActions struct {
	ID         int64
	Subscriber string   // empty for all subscribers
	Confirmed  []button // the buttons that lead to a confirmation page
	Retry      string   // the label of the button that retries immediately; empty for no button
	Shown      []string // the values of [shownParam] for that button
}

// Any reports whether there is a button.
func (a eventActions) Any() bool { return a.Retry != "" || len(a.Confirmed) > 0 }

func (a *eventActions) offer(text string, verb inspect.Verb) {
	query := url.Values{"do": {string(verb)}, "id": {strconv.FormatInt(a.ID, 10)}}
	if a.Subscriber != "" {
		query.Set("subscriber", a.Subscriber)
	}
	a.Confirmed = append(a.Confirmed, button{Text: text, Href: "confirm?" + query.Encode()})
}

// offerRemedies adds the buttons for a failed delivery. waiting counts the events that it blocks.
func (a *eventActions) offerRemedies(state states.State, waiting states.Number) {
	a.Retry = "Retry now"
	switch {
	case state == states.Dead:
		a.offer("Discard…", inspect.VerbDiscard)
	case waiting.N > 0:
		a.offer("Dead-letter to unblock "+waiting.Of("event")+"…", inspect.VerbPass)
	default:
		a.offer("Dead-letter…", inspect.VerbPass)
	}
}

// answerStyles holds the icon, label and sort rank for each answer to "was it delivered?".
var answerStyles = map[delivery.Answer]struct {
	icon, word string
	rank       int
}{
	delivery.Outstanding:   {rank: 0}, // The icon and label come from the delivery's state.
	delivery.Discarded:     {"dead", "Discarded", 1},
	delivery.Delivered:     {"well", "Delivered", 2},
	delivery.Unknown:       {"warn", "Unknown", 3},
	delivery.NotSubscribed: {"none", "Not subscribed", 4},
}

// listSubscribers adds a row for each subscriber. Outstanding deliveries come first. Subscribers
// that did not get the event, and cannot be sent it, are folded.
func (p *eventPage) listSubscribers() {
	outcomes := slices.SortedStableFunc(slices.Values(p.Outcomes), func(a, b delivery.Outcome) int {
		return cmp.Compare(answerStyles[a.Answer].rank, answerStyles[b.Answer].rank)
	})
	for _, o := range outcomes {
		style := answerStyles[o.Answer]
		row := deliveryRow{Name: o.Subscriber, Icon: style.icon, Answer: style.word, Note: o.Reason}
		row.Actions = eventActions{ID: p.ID, Subscriber: o.Subscriber}
		if l := o.Outstanding; l != nil {
			row.Icon = string(l.Standing())
			row.Answer = stateLabel(l.Standing())
			row.Note = p.progressOf(o)
		}
		if o.Withdrawal != nil {
			row.Note = "by " + o.Withdrawal.By + ", action " + o.Withdrawal.Action.String()
		}
		if o.Withdrawal != nil && o.Answer != delivery.Discarded {
			row.Icon = string(states.InWithdrawal)
			row.Answer = stateLabel(states.InWithdrawal)
		}
		switch {
		case o.Withdrawal != nil && o.Failed():
			row.Actions.offer("Retry…", inspect.VerbRetry)
			row.Actions.offer("Discard…", inspect.VerbDiscard)
		case o.Failed():
			row.Error = o.Outstanding.LastError
			row.Actions.offerRemedies(o.Outstanding.State, states.Number{N: o.Outstanding.LaterWaiting, AtLeast: p.LaterAtLeast})
			if p.sharesFailure(o) { // The confirmation names the others that a retry reaches.
				row.Actions.Retry = ""
				row.Actions.offer("Retry…", inspect.VerbRetry)
			}
		case o.Outstanding != nil:
			row.Actions.offer("Dead-letter…", inspect.VerbPass)
		case o.CanResend && o.Answer == delivery.NotSubscribed:
			row.Actions.offer("Send…", inspect.VerbResend)
		case o.CanResend:
			row.Actions.offer("Resend…", inspect.VerbResend)
		}
		if o.Answer == delivery.NotSubscribed && !o.CanResend {
			p.Unconcerned = append(p.Unconcerned, row)
		} else {
			p.Rows = append(p.Rows, row)
		}
	}
	if len(p.Unconcerned) == 1 { // Folding would save no line.
		p.Rows = append(p.Rows, p.Unconcerned...)
		p.Unconcerned = nil
	}
}

// sharesFailure reports whether the failure of o is stored for the whole event, and so is that of
// other subscribers too.
func (p *eventPage) sharesFailure(o delivery.Outcome) bool {
	return o.Outstanding.FromEventRow && slices.ContainsFunc(p.Outcomes, func(other delivery.Outcome) bool {
		return other.Subscriber != o.Subscriber && other.Failed() && other.Outstanding.FromEventRow
	})
}

// progressOf describes an outstanding delivery.
func (p *eventPage) progressOf(o delivery.Outcome) string {
	var notes []string
	l := o.Outstanding
	if o.Failed() && l.Attempts > 0 {
		notes = append(notes, words.Quantity(int64(l.Attempts), "attempt")+" failed")
	}
	if l.AttemptsLeft > 0 {
		notes = append(notes, words.Quantity(int64(l.AttemptsLeft), "attempt")+" left")
	}
	if l.Behind != 0 {
		notes = append(notes, fmt.Sprintf("behind event %d", l.Behind))
	} else if l.NextRetryAt != nil && l.NextRetryAt.After(p.Now) {
		notes = append(notes, "next attempt in "+words.Duration(l.NextRetryAt.Sub(p.Now)))
	}
	if o.Reason != "" {
		notes = append(notes, o.Reason)
	}
	return strings.Join(notes, ", ")
}

// offerForAll adds the buttons for the whole event, unless one subscriber's buttons do the same.
func (p *eventPage) offerForAll() {
	var failures, resendable int
	for _, o := range p.Outcomes {
		if o.Withdrawal != nil {
			return // A button for all would send it without a word.
		}
		if o.Failed() {
			failures++
		}
		if o.CanResend {
			resendable++
		}
	}
	p.ForAll.ID = p.ID
	switch {
	case failures > 1:
		p.ForAll.Retry = "Retry all failed deliveries"
		failed := slices.DeleteFunc(slices.Clone(p.LackedBy), func(l states.Delivery) bool { return l.State == states.Waiting })
		p.ForAll.Shown = encodeParts(states.PartsOf(p.ID, failed))
	case failures == 1:
	// That subscriber's row already has the buttons.
	case p.Unclaimed():
		p.ForAll.offer("Discard…", inspect.VerbDiscard)
	case p.State == states.Retrying || p.State == states.Dead:
		p.ForAll.offerRemedies(p.State, p.Waiting)
	case resendable > 1:
		p.ForAll.offer("Resend to all…", inspect.VerbResend)
	}
}
