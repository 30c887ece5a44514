package console

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// repeatedWrites is the warning for an action that delivers events a second time.
const repeatedWrites = "Handlers run again and repeat their writes, such as booking a payment or sending an email. " +
	"This includes transactional handlers."

// askResend asks whether to resend the events to p.Recipients. skipped counts the selected events
// that nobody will get.
func (p *confirmPage) askResend(o actionObject, skipped int) {
	to := p.Recipients[0].Name
	if len(p.Recipients) > 1 {
		to = words.Quantity(int64(len(p.Recipients)), "subscriber")
		p.Lead += "To resend to only one subscriber, use its button on the event’s page. "
	}
	if skipped > 0 {
		p.Lead += "The resend skips " + words.Quantity(int64(skipped), "event") + " that no subscriber can get again."
	}
	p.Question = "Resend " + o.name + " to " + to + "?"
	p.Button = "Resend " + words.Quantity(o.count, "event")
	p.Warnings = append(p.Warnings, repeatedWrites)
	p.Effects = []string{
		"Each event keeps its public id. Only a receiver that deduplicates by that id ignores it.",
		"Each event arrives after the later events of its aggregate.",
		"A delivery that fails is retried as usual.",
	}
}

// explainNoRecipients fills in the page for a resend of the events ids that would reach nobody.
func (c *Console) explainNoRecipients(ctx context.Context, ids []int64, p *confirmPage) error {
	events, err := inspect.Read(ctx, c.cfg.DB, ids)
	if err != nil {
		return err
	}
	if len(events) == 0 {
		return inspect.ErrNotFound
	}
	p.Question = "Nothing to resend"
	p.Lead = "An event can be resent only to a subscriber of its type that has no outstanding delivery of it. " +
		"If an operator has ever stopped the event, use the button of one subscriber."
	p.Back = eventLink(events[0].ID)
	p.BackText = "View event"
	return nil
}

// resend queues the deliveries that the confirmation has named. A request that names no subscriber
// at all, as from a script, reaches every subscriber of the events.
func (c *Console) resend(ctx context.Context, s submission, parts []states.Part) (next string, err error) {
	var resent actions.Resent
	hasWholeEvent := slices.ContainsFunc(parts, func(part states.Part) bool { return part.Subscriber == "" })
	if hasWholeEvent || s.subscriber != "" {
		resent, err = actions.Resend(ctx, c.cfg.DB, states.EventIDs(parts), s.subscriber, s.order)
	} else {
		resent, err = actions.ResendParts(ctx, c.cfg.DB, parts, s.order)
	}
	if err != nil {
		return "", explainInterruption(err, resent.Parts)
	}
	return pageAfter(parts, resent.Parts, progressLink(resent.Action, s.subscriber))
}
