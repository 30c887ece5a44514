package events

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// subscribers says what became of the event for each subscriber.
func (d eventDetail) subscribers() (facts []screen.Fact) {
	for _, l := range d.LackedBy {
		if l.Subscriber == "" {
			facts = append(facts, screen.Fact{Name: "subscriber", Text: SubscriberLabel("") + ": " + d.standing(l), Tone: StateTone(l.State)})
			facts = append(facts, d.failure(l)...)
		}
	}
	for _, o := range d.Outcomes {
		answer := strings.ReplaceAll(string(o.Answer), "_", " ")
		tone := screen.Plain
		switch o.Answer {
		case admin.AnswerOutstanding:
			answer = d.standing(*o.Outstanding)
			tone = StateTone(o.Outstanding.State)
		case admin.AnswerDelivered:
			tone = screen.Well
		}
		if o.Reason != "" {
			answer += " (" + words.Clean(o.Reason) + ")"
		}
		facts = append(facts, screen.Fact{Name: "subscriber", Text: SubscriberLabel(o.Subscriber) + ": " + answer, Tone: tone})
		if o.Outstanding != nil && len(d.LackedBy) > 0 { // else the event's own state has the failure
			facts = append(facts, d.failure(*o.Outstanding)...)
		}
	}
	return facts
}

// failure returns one subscriber's error, what it blocks, and the commands that end it.
func (d eventDetail) failure(l admin.Lack) (facts []screen.Fact) {
	if l.LastError != "" {
		facts = append(facts, screen.Fact{Name: "error", Text: errtext.Answer(l.LastError)})
	}
	if l.LaterWaiting > 0 {
		facts = append(facts, screen.Fact{Name: "holds up", Text: d.later(l.LaterWaiting) + " of its aggregate for " + SubscriberLabel(l.Subscriber)})
	}
	return append(facts, d.cures(l)...)
}

// cures returns the commands that end one failure, and change no other.
func (d eventDetail) cures(l admin.Lack) []screen.Fact {
	command := func(name string, verb admin.Verb) screen.Fact {
		text := fmt.Sprintf("outbox events %s %d", verb, d.ID)
		if l.Subscriber != "" {
			text += " --subscriber " + words.Shell(l.Subscriber)
		}
		return screen.Fact{Name: name, Text: text, Tone: screen.Bold}
	}
	switch {
	case l.Subscriber == "" && len(d.LackedBy) > 0 && slices.ContainsFunc(d.Outcomes, admin.Outcome.Failed):
		return nil // no flag selects a failure without a subscriber
	case l.Subscriber == "" && d.Unclaimed():
		return []screen.Fact{
			{Name: "to deliver it", Text: "start a worker that subscribes to its type"},
			command("or delete it", admin.VerbDiscard),
		}
	case l.State == admin.Dead:
		return []screen.Fact{command("try it again", admin.VerbRetry), command("or delete it", admin.VerbDiscard)}
	case l.State == admin.Retrying && l.LaterWaiting > 0:
		return []screen.Fact{command("try it now", admin.VerbRetry), command("or give it up", admin.VerbPass)}
	case l.State == admin.Retrying:
		return []screen.Fact{command("try it now", admin.VerbRetry)}
	}
	return nil
}

// stacks returns the stack of each subscriber's last panic.
func (d eventDetail) stacks() string {
	var b strings.Builder
	for _, f := range d.Failures {
		if f.Stack == "" {
			continue
		}
		fmt.Fprintf(&b, "\nstack of the panic of %s at %s\n", SubscriberLabel(f.Subscriber), words.Clock(f.At, d.now))
		for line := range strings.SplitSeq(f.Stack, "\n") {
			indent := "  "
			if strings.HasPrefix(line, "\t") {
				indent = "      "
			}
			fmt.Fprintln(&b, indent+words.Clean(strings.TrimSpace(line)))
		}
	}
	return b.String()
}
