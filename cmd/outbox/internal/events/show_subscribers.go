package events

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// subscribers returns the event's outcome for each subscriber, with failures first.
func (d eventDetail) subscribers() (facts []screen.Fact) {
	add := func(subscriber, answer string, tone screen.Tone) {
		facts = append(facts, screen.Fact{Name: "subscriber", Text: SubscriberLabel(subscriber) + ": " + answer, Tone: tone})
	}
	for _, l := range d.LackedBy {
		if l.Subscriber == "" {
			add("", d.stateText(l), toneOf(l))
			facts = append(facts, d.failureFacts(l)...)
		}
	}

	listed, folded := d.foldOutcomes()
	for _, o := range listed {
		answer := answerText(o)
		tone := screen.Plain
		switch o.Answer {
		case delivery.Outstanding:
			answer = d.stateText(*o.Outstanding)
			tone = toneOf(*o.Outstanding)
		case delivery.Delivered:
			tone = screen.Good
		}
		add(o.Subscriber, answer+reasonText(o), tone)
		// LackedBy lists the outstanding deliveries by subscriber. If it is empty, the state
		// applies to the whole event, and the header already shows the failure.
		if o.Outstanding != nil && len(d.LackedBy) > 0 {
			facts = append(facts, d.failureFacts(*o.Outstanding)...)
		}
	}
	facts = append(facts, folded...)
	for _, p := range d.pauses {
		facts = append(facts,
			screen.Fact{Name: "pause", Text: words.Clean(p.Explanation()), Tone: screen.Warning},
			screen.Fact{Name: "end it early", Text: p.Remedy().Command, Tone: screen.Bold, Command: true})
	}
	return facts
}

// foldOutcomes returns the outcomes that get a line each, and the lines that stand for the others.
// Subscribers share a line if the answer is "not subscribed" or "unknown" for the same reason.
func (d eventDetail) foldOutcomes() (listed []delivery.Outcome, folded []screen.Fact) {
	sharing := make(map[string][]string)
	for _, o := range d.Outcomes {
		if o.Answer == delivery.NotSubscribed || o.Answer == delivery.Unknown {
			text := answerText(o) + reasonText(o)
			sharing[text] = append(sharing[text], o.Subscriber)
		}
	}
	var failed []delivery.Outcome
	for _, o := range d.Outcomes {
		text := answerText(o) + reasonText(o)
		switch names := sharing[text]; {
		case o.Failed():
			failed = append(failed, o)
		case len(names) < view.FoldFrom:
			listed = append(listed, o)
		case o.Subscriber == names[0]:
			folded = append(folded, screen.Fact{Name: "subscribers", Text: fmt.Sprintf("%d %s; -o json lists them", len(names), text)})
		}
	}
	return append(failed, listed...), folded
}

func answerText(o delivery.Outcome) string { return strings.ReplaceAll(string(o.Answer), "_", " ") }

func reasonText(o delivery.Outcome) string {
	if o.Reason == "" {
		return ""
	}
	return " (" + words.Clean(o.Reason) + ")"
}

// failureFacts returns one subscriber's error, the number of blocked events, and the remedies.
func (d eventDetail) failureFacts(l states.Delivery) (facts []screen.Fact) {
	if l.LastError != "" {
		facts = append(facts, screen.Fact{Name: "error", Text: errtext.WithoutBrokerAddress(l.LastError)})
	}
	if l.LaterWaiting > 0 {
		facts = append(facts, screen.Fact{
			Name: "holds up",
			Text: d.blockedText(l.LaterWaiting) + " of its aggregate for " + SubscriberLabel(l.Subscriber),
		})
	}
	return append(facts, d.remedies(l)...)
}

// remedies returns the commands that resolve this failure without affecting other subscribers.
func (d eventDetail) remedies(l states.Delivery) []screen.Fact {
	command := func(name string, verb inspect.Verb) screen.Fact {
		text := fmt.Sprintf("outbox events %s %d", verb, d.ID) + words.Flag("subscriber", l.Subscriber)
		return screen.Fact{Name: name, Text: text, Tone: screen.Bold, Command: true}
	}
	isPaused := slices.ContainsFunc(d.pauses, func(p status.ReceiverPause) bool {
		return l.Subscriber == "" || l.Subscriber == p.Subscriber
	})

	switch {
	case l.Subscriber == "" && len(d.LackedBy) > 0 && slices.ContainsFunc(d.Outcomes, delivery.Outcome.Failed):
		// --subscriber cannot select a failure that has no subscriber. Without that flag, the
		// command would also change the other subscribers' failures.
		return nil
	case l.Withdrawal != nil:
		return []screen.Fact{command("get it back", inspect.VerbRetry), command("or delete it", inspect.VerbDiscard)}
	case l.Subscriber == "" && d.Unclaimed():
		return []screen.Fact{
			{Name: "to deliver it", Text: "start a worker that subscribes to its type, in any group"},
			{Name: "ignore its type", Text: words.HowToIgnoreAType},
			command("or delete it", inspect.VerbDiscard),
		}
	case l.State == states.Dead:
		return []screen.Fact{
			command("try it again", inspect.VerbRetry),
			command("or delete it", inspect.VerbDiscard),
		}
	case isPaused: // A retry would wait too, and so would the events behind this one.
		return nil
	case l.State == states.Retrying && l.LaterWaiting > 0:
		return []screen.Fact{command("try it now", inspect.VerbRetry), command("or give it up", inspect.VerbPass)}
	case l.State == states.Retrying:
		return []screen.Fact{command("try it now", inspect.VerbRetry)}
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
