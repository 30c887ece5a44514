package console

import (
	"context"
	"net/url"
	"slices"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// confirmPause fills in the confirmation page for pausing or resuming a subscriber.
func (c *Console) confirmPause(ctx context.Context, v url.Values, p *confirmPage) error {
	o, s, err := c.findSubscriber(ctx, v.Get("subscriber"))
	if err != nil {
		return err
	}
	verb := inspect.Verb(v.Get("do"))
	p.Section = "Overview"
	p.Back = subscriberLink(s.Name)
	p.CLICommand = "outbox " + string(verb) + " " + words.ShellArgument(s.Name)
	if verb == inspect.VerbResume {
		p.Button = "Resume " + s.Name
		p.Lead = "Its backlog is delivered immediately, including the events that wait for their next attempt."
		if s.PausedAt != nil && s.ReceiverPausedUntil != nil {
			p.Warnings = []string{"This also ends the pause that its receiver has requested until " +
				words.Clock(*s.ReceiverPausedUntil, o.At) + "."}
		}
	} else {
		p.Button = "Pause " + s.Name
		p.Lead = "Its events wait, and use up no attempts. Other subscribers continue."
		p.Effects = []string{
			"Its lag grows by about " + perMinute(s.Calls.All.Now()) + " events per minute.",
			"The pause survives restarts, and ends when an operator resumes " + s.Name + ".",
			"Its backlog is then delivered, in order within each aggregate.",
		}
	}
	p.Question = p.Button + "?"
	return nil
}

// setPaused pauses or resumes a subscriber.
func (c *Console) setPaused(ctx context.Context, s submission) (actionResult, error) {
	result := actionResult{next: subscriberLink(s.subscriber)}
	if s.verb == inspect.VerbResume {
		return result, actions.Resume(ctx, c.cfg.DB, s.subscriber, s.order)
	}
	_, err := actions.Pause(ctx, c.cfg.DB, s.subscriber, s.order)
	return result, err
}

// warnOfPauses adds a warning for each subscriber of parts that an operator has paused. It leaves
// out those that p.Pauses explains already.
func (p *confirmPage) warnOfPauses(o *status.Overview, parts []states.Part) {
	for _, s := range o.Subscribers {
		isDelayed := func(part states.Part) bool {
			return part.Subscriber == s.Name || part.Subscriber == "" && s.Group == ""
		}
		isExplained := func(pause status.ReceiverPause) bool { return pause.Subscriber == s.Name }
		if s.PausedAt != nil && slices.ContainsFunc(parts, isDelayed) && !slices.ContainsFunc(p.Pauses, isExplained) {
			p.Warnings = append(p.Warnings, s.Name+" is paused: its events wait until an operator resumes it.")
		}
	}
}
