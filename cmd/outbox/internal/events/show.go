package events

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func newShowCommand(app *cli.App) *cobra.Command {
	var id int64
	var publicID string // set instead of id if the argument is a UUID
	return view.Command(app, &cobra.Command{
		Use:   "show ID",
		Short: "Show an event's state, history and payload",
		Long: `Show an event's state, history and payload.

In JSON, the answer of each outcome is delivered, not_subscribed, unknown, discarded or outstanding.
The last one covers waiting, held, retrying and dead. A withdrawn delivery also has the field
withdrawal.`,
		Example: `  outbox events show 4711
  outbox events show 6df6b489-3483-567c-94d3-86e8c2cc6166   the id that receivers see
  outbox events show 4711 -o json | jq .payload.data
  outbox events show 4711 -o json | jq '.outcomes[] | {subscriber, answer}'`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: complete.Arguments(app, complete.EventIDs(states.Retrying, states.Dead)),
	}, view.Options{
		Check: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.UsageErrorf("give the id of one event: see `%s --help`", cmd.CommandPath())
			}
			if _, err := uuid.Parse(args[0]); err == nil {
				publicID = args[0]
				return nil
			}
			if strings.Contains(args[0], "/") && !cli.MayBeSecret(args[0]) {
				return cli.UsageErrorf("that is an aggregate: `outbox events list --state all --aggregate %s`",
					words.Shell(args[0]))
			}
			ids, err := ParseIDs(args)
			id = ids[0]
			return err
		},
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			if publicID != "" {
				location, err := inspect.Locate(ctx, conn, publicID)
				switch {
				case errors.Is(err, inspect.ErrNotFound):
					return nil, database.Explainf(err,
						"none of the newest 100,000 events has the public id %s", publicID)
				case err != nil:
					return nil, err
				case location.Event == 0:
					return nil, fmt.Errorf("that is an aggregate: `outbox events list --state all --aggregate %s`",
						location.AggregateID)
				}
				id = location.Event
			}

			detail, err := inspect.Show(ctx, conn, id)
			if errors.Is(err, inspect.ErrNotFound) {
				err = database.Explainf(err, "event %d does not exist", id)
			}
			if err != nil {
				return nil, err
			}
			pauses, err := status.ReceiverPausesOfEvent(ctx, conn, detail)
			return eventDetail{detail, database.Began(ctx), pauses}, err
		},
	})
}

// eventDetail is the report of `outbox events show`.
type eventDetail struct {
	*inspect.Detail
	now    time.Time              // the database's time
	pauses []status.ReceiverPause // those for which its deliveries wait
}

func (d eventDetail) Text(display screen.Screen) string {
	return display.Facts(d.facts(display)) + "\n" + display.Facts(d.history()) + d.stacks() + d.payload(display)
}

// maxHistoryLines limits the history in text output to its newest entries.
const maxHistoryLines = 20

// history returns the event's timeline: its commit, failures, operator actions and publication.
func (d eventDetail) history() (facts []screen.Fact) {
	type entry struct {
		at   time.Time
		text string
		tone screen.Tone
	}
	entries := []entry{{at: d.OccurredAt, text: "committed"}}
	last := ""
	attempts := make(map[string]int)
	for _, f := range d.Failures {
		if f.Subscriber == "" {
			entries = append(entries, entry{f.At, "no subscriber for this type in any group", screen.Bad})
			continue
		}
		ofSubscriber := ""
		reason := errtext.WithoutBrokerAddress(f.Error)
		if len(d.LackedBy) > 0 || len(d.Outcomes) > 1 {
			ofSubscriber = " of " + SubscriberLabel(f.Subscriber)
		}
		if last == f.Subscriber+reason {
			reason = "the same error"
		} else {
			last = f.Subscriber + reason
		}
		if f.Free {
			text := fmt.Sprintf("a call%s failed, after %s, and used no attempt: %s",
				ofSubscriber, screen.Duration(f.Took), reason)
			entries = append(entries, entry{f.At, text, screen.Bad})
			continue
		}
		if d.HistoryHasGaps(f.Subscriber) {
			text := fmt.Sprintf("an attempt%s failed (not all are recorded), after %s: %s",
				ofSubscriber, screen.Duration(f.Took), reason)
			entries = append(entries, entry{f.At, text, screen.Bad})
			continue
		}
		attempts[f.Subscriber]++
		text := fmt.Sprintf("attempt %d%s failed, after %s: %s",
			attempts[f.Subscriber], ofSubscriber, screen.Duration(f.Took), reason)
		entries = append(entries, entry{f.At, text, screen.Bad})
	}

	for _, a := range d.Actions {
		what := string(a.Verb)
		if a.Verb == inspect.VerbEnd {
			what = "end of a replay or resend"
		}
		entries = append(entries, entry{a.At, what + " " + d.Describe(a), screen.Plain})
	}
	if d.Delivered() != nil {
		text := "published, after " + screen.Duration(d.PublishedAt.Sub(d.OccurredAt))
		entries = append(entries, entry{*d.PublishedAt, text, screen.Good})
	}

	slices.SortStableFunc(entries, func(a, b entry) int { return a.at.Compare(b.at) })
	if more := len(entries) - maxHistoryLines; more > 0 {
		entries = entries[more:]
		facts = append(facts, screen.Fact{Name: "…", Text: screen.Count(more, "line") + " more: -o json"})
	}
	for _, h := range entries {
		if !h.at.IsZero() { // An infinite timestamp is read as zero.
			facts = append(facts, screen.Fact{Name: words.Clock(h.at, d.now), Text: h.text, Tone: h.tone})
		}
	}
	return facts
}

// facts returns the header: the event's identity, its state, and the commands that resolve a
// failure.
func (d eventDetail) facts(display screen.Screen) (facts []screen.Fact) {
	add := func(name, text string, tone screen.Tone) {
		if text != "" {
			facts = append(facts, screen.Fact{Name: name, Text: text, Tone: tone})
		}
	}
	name := d.EventType
	if display.Width > 0 {
		name = screen.Cut(words.Clean(name), display.Width, true)
	}

	add("event", fmt.Sprintf("%d, %s", d.ID, name), screen.Bold)
	if len(d.LackedBy) == 0 {
		delivery := states.Delivery{State: d.State, Attempts: d.Attempts, AttemptsLeft: d.AttemptsLeft, NextRetryAt: d.NextRetryAt}
		delivery.Withdrawal = d.Withdrawal
		add("state", d.stateText(delivery), toneOf(delivery))
		add("error", errtext.WithoutBrokerAddress(d.LastError), screen.Plain)
	}

	facts = append(facts, d.subscribers()...)
	if d.PublishedAt == nil && len(d.LackedBy) == 0 {
		if d.State == states.Retrying && d.LaterWaiting > 0 {
			add("holds up", d.blockedText(d.LaterWaiting)+" of its aggregate", screen.Plain)
		}
		if d.BlockedBy != 0 {
			add("waits for", fmt.Sprintf("event %d of its aggregate, which is retrying: `outbox events show %[1]d`",
				d.BlockedBy),
				screen.Warning)
		}
		if d.LaterPublished > 0 {
			add("overtaken by", cappedCount(d.LaterPublished, "later event")+" of its aggregate", screen.Plain)
		}
	}
	if len(d.LackedBy) == 0 {
		facts = append(facts, d.remedies(states.Delivery{State: d.State, LaterWaiting: d.LaterWaiting, Withdrawal: d.Withdrawal})...)
	}

	add("aggregate", aggregateLabel(display, d.Event), screen.Plain)
	if d.AggregateKey != "" {
		add("aggregate id", d.AggregateID.String(), screen.Plain)
	}
	add("public id", d.PublicID.String(), screen.Plain)
	return facts
}

// stateText describes the delivery state of the event, overall or for one subscriber.
func (d eventDetail) stateText(l states.Delivery) string {
	text := stateName(l)
	if w := l.Withdrawal; w != nil {
		text += " by " + words.Clean(w.By) + ", action " + w.Action.String()
	}
	if l.Held && l.State == states.Waiting {
		return text + fmt.Sprintf(" behind event %d of its aggregate, which is retrying", l.Behind)
	}
	if l.Behind != 0 && l.State == states.Waiting {
		return text + fmt.Sprintf(" for event %d of its aggregate", l.Behind)
	}
	if l.Attempts > 0 && l.State != states.Published {
		text += ", " + screen.Count(l.Attempts, "attempt") + " failed"
	}
	if l.State == states.Retrying && l.NextRetryAt != nil {
		text += ", the next is " + screen.Until(d.now, l.NextRetryAt)
	}
	if l.AttemptsLeft > 0 {
		text += ", " + screen.Count(l.AttemptsLeft, "attempt") + " left"
	}
	return text
}

// blockedText formats the number of events that this event blocks.
func (d eventDetail) blockedText(n int64) string {
	return states.Number{N: n, AtLeast: d.LaterAtLeast}.Of("later event")
}

// cappedCount formats a count, with a "+" if it has reached the counting limit.
func cappedCount(n int64, noun string) string {
	if n >= inspect.CountAtMost {
		return fmt.Sprintf("%d+ %ss", inspect.CountAtMost, noun)
	}
	return screen.Count(n, noun)
}
