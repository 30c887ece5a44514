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

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func newShowCommand(app *cli.App) *cobra.Command {
	var id int64
	var public string // the id that receivers see, if that was given
	return view.Command(app, &cobra.Command{
		Use:   "show ID",
		Short: "Show one event: what happened to it, what waits for it, and its payload",
		Example: `  outbox events show 4711
  outbox events show 6df6b489-3483-567c-94d3-86e8c2cc6166   the id that receivers see
  outbox events show 4711 -o json | jq .payload.data`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: complete.Arguments(app, complete.EventIDs(admin.Retrying, admin.Dead)),
	}, view.Options{
		Check: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.UsageErrorf("give the id of one event: see `%s --help`", cmd.CommandPath())
			}
			if _, err := uuid.Parse(args[0]); err == nil {
				public = args[0]
				return nil
			}
			if strings.Contains(args[0], "/") && !cli.MayBeSecret(args[0]) {
				return cli.UsageErrorf("that is an aggregate: `outbox events list --state all --aggregate %s`", words.Shell(args[0]))
			}
			ids, err := parseIDs(args)
			id = ids[0]
			return err
		},
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			now, err := database.Queries(conn).ServerTime(ctx)
			if err != nil {
				return nil, err
			}
			if public != "" {
				place, err := admin.Locate(ctx, conn, public)
				switch {
				case errors.Is(err, admin.ErrNotFound):
					return nil, database.Explainf(err, "none of the newest 100,000 events has the public id %s", public)
				case err != nil:
					return nil, err
				case place.Event == 0:
					return nil, fmt.Errorf("that is an aggregate: `outbox events list --aggregate %s/%s`", words.Shell(place.AggregateType), place.AggregateID)
				}
				id = place.Event
			}
			detail, err := admin.Show(ctx, conn, id)
			if errors.Is(err, admin.ErrNotFound) {
				err = database.Explainf(err, "event %d does not exist", id)
			}
			return eventDetail{detail, now.Time}, err
		},
	})
}

// eventDetail is everything about one event.
type eventDetail struct {
	*admin.Detail
	now time.Time // by the database's clock
}

func (d eventDetail) Text(place screen.Screen) string {
	return place.Facts(d.facts(place)) + "\n" + place.Facts(d.history()) + d.stacks() + d.payload(place)
}

// mostHistory is how many lines of its history a screen has for an event. The newest ones count.
const mostHistory = 20

// history says what happened to the event, and when.
func (d eventDetail) history() (facts []screen.Fact) {
	type happened struct {
		at   time.Time
		text string
		tone screen.Tone
	}
	all := []happened{{at: d.OccurredAt, text: "committed"}}
	last := ""
	times := make(map[string]int)
	for _, f := range d.Failures {
		if f.Subscriber == "" {
			all = append(all, happened{f.At, "no subscriber for this type", screen.Bad})
			continue
		}
		who := ""
		what := errtext.Answer(f.Error)
		if len(d.LackedBy) > 0 || len(d.Outcomes) > 1 {
			who = " of " + SubscriberLabel(f.Subscriber)
		}
		if last == f.Subscriber+what {
			what = "the same error"
		} else {
			last = f.Subscriber + what
		}
		if f.Free {
			all = append(all, happened{f.At, fmt.Sprintf("a call%s failed, after %s, and used no attempt: %s", who, screen.Short(f.Took), what), screen.Bad})
			continue
		}
		times[f.Subscriber]++
		all = append(all, happened{f.At, fmt.Sprintf("attempt %d%s failed, after %s: %s", times[f.Subscriber], who, screen.Short(f.Took), what), screen.Bad})
	}
	for _, a := range d.Actions {
		all = append(all, happened{a.At, string(a.Verb) + " " + d.Describe(a), screen.Plain})
	}
	if d.Delivered() != nil {
		all = append(all, happened{*d.PublishedAt, "published, after " + screen.Short(d.PublishedAt.Sub(d.OccurredAt)), screen.Well})
	}
	slices.SortStableFunc(all, func(a, b happened) int { return a.at.Compare(b.at) })
	if more := len(all) - mostHistory; more > 0 {
		all = all[more:]
		facts = append(facts, screen.Fact{Name: "…", Text: screen.Count(more, "line") + " more: -o json"})
	}
	for _, h := range all {
		if !h.at.IsZero() { // the time of an event can be infinite
			facts = append(facts, screen.Fact{Name: words.Clock(h.at, d.now), Text: h.text, Tone: h.tone})
		}
	}
	return facts
}

func (d eventDetail) facts(place screen.Screen) (facts []screen.Fact) {
	add := func(name, text string, tone screen.Tone) {
		if text != "" {
			facts = append(facts, screen.Fact{Name: name, Text: text, Tone: tone})
		}
	}
	name := d.EventType
	if place.Width > 0 {
		name = screen.Cut(words.Clean(name), place.Width, true)
	}
	add("event", fmt.Sprintf("%d, %s", d.ID, name), screen.Bold)
	if len(d.LackedBy) == 0 {
		own := admin.Lack{State: d.State, Attempts: d.Attempts, NextRetryAt: d.NextRetryAt}
		add("state", d.standing(own), StateTone(d.State))
		add("error", errtext.Answer(d.LastError), screen.Plain)
	}
	facts = append(facts, d.subscribers()...)
	if d.PublishedAt == nil && len(d.LackedBy) == 0 {
		if d.State == admin.Retrying && d.LaterWaiting > 0 {
			add("holds up", d.later(d.LaterWaiting)+" of its aggregate", screen.Plain)
		}
		if d.BlockedBy != 0 {
			add("waits for", fmt.Sprintf("event %d of its aggregate, which is retrying: `outbox events show %[1]d`", d.BlockedBy), screen.Waits)
		}
		if d.LaterPublished > 0 {
			add("overtaken by", atMost(d.LaterPublished, "later event")+" of its aggregate", screen.Plain)
		}
	}
	if len(d.LackedBy) == 0 {
		facts = append(facts, d.cures(admin.Lack{State: d.State, LaterWaiting: d.LaterWaiting})...)
	}
	add("aggregate", aggregate(place, d.Event), screen.Plain)
	if d.AggregateKey != "" {
		add("aggregate id", d.AggregateID.String(), screen.Plain)
	}
	add("public id", d.PublicID.String(), screen.Plain)
	return facts
}

// standing says how far an event is, or a subscriber with it.
func (d eventDetail) standing(l admin.Lack) string {
	text := string(l.Standing())
	if l.Held && l.State == admin.Waiting {
		return text + fmt.Sprintf(" behind event %d of its aggregate, which is retrying", l.Behind)
	}
	if l.Behind != 0 && l.State == admin.Waiting {
		return text + fmt.Sprintf(" for event %d of its aggregate", l.Behind)
	}
	if l.Attempts > 0 && l.State != admin.Published {
		text += ", " + screen.Count(l.Attempts, "attempt") + " failed"
	}
	if l.State == admin.Retrying && l.NextRetryAt != nil {
		text += ", the next is " + screen.Until(d.now, l.NextRetryAt)
	}
	return text
}

// later writes how many events wait for this one.
func (d eventDetail) later(n int64) string {
	return admin.Number{N: n, AtLeast: d.LaterAtLeast}.Of("later event")
}

// atMost returns how many of something there are, with a + if counting stopped.
func atMost(n int64, noun string) string {
	if n >= admin.CountAtMost {
		return fmt.Sprintf("%d+ %ss", admin.CountAtMost, noun)
	}
	return screen.Count(n, noun)
}
