package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// maxSamples is the number of events that a confirmation page lists.
const maxSamples = 3

// confirmEvents fills in the confirmation page for retrying, resending, dead-lettering ("pass"),
// withdrawing or discarding events.
func (c *Console) confirmEvents(ctx context.Context, v url.Values, p *confirmPage) error {
	p.Section = "Events"
	verb := inspect.Verb(v.Get("do"))
	subscriber := v.Get("subscriber")
	chosen, err := c.choose(ctx, verb, v)
	if err != nil {
		return err
	}
	selected := states.EventIDs(chosen.parts)
	if len(selected) == 0 {
		return &pageError{http.StatusNotFound, "No event matches any more", strings.TrimSpace(nothingChanged + " " + chosen.skipped)}
	}
	if verb == inspect.VerbResend {
		chosen.parts, err = actions.FindReceivers(ctx, c.cfg.DB, selected, subscriber)
		if err != nil {
			return err
		}
		if len(chosen.parts) == 0 {
			return c.explainNoRecipients(ctx, selected, p)
		}
	}

	ids := states.EventIDs(chosen.parts)
	oldest, err := inspect.Read(ctx, c.cfg.DB, ids[:min(maxSamples, len(ids))])
	if err != nil {
		return err
	}
	if len(oldest) == 0 {
		return inspect.ErrNotFound
	}
	o, err := c.overview.get(ctx, c.cfg.DB, shortMaxAge)
	if err != nil {
		return err
	}

	p.Form.Set("about", chosen.about)
	if verb == verbWithdraw {
		p.Form.Set(foundInField, v.Get("state"))
	}
	p.Form.Set(listParam, listBehind(v).Encode())
	p.Form["part"] = encodeParts(chosen.parts)
	p.CLICommand = chosen.command
	p.Back = backLink(v, ids[0])
	count := int64(len(ids))
	p.countDeliveries(chosen.parts, cmp.Or(subscriber, ownerOfRows(o)))
	p.listSamples(verb, oldest, chosen.parts, count)
	p.describeSelection(chosen, count)

	sends := verb == inspect.VerbRetry || verb == inspect.VerbResend
	if sends {
		p.Pauses, err = status.FindReceiverPauses(ctx, c.cfg.DB, chosen.parts...)
		if err != nil {
			return err
		}
		p.warnOfPauses(o, chosen.parts)
		err = c.warnOfUnserved(ctx, chosen.parts, p)
		if err != nil {
			return err
		}
	}

	object := newActionObject(oldest[0], count, subscriber)
	switch verb {
	case inspect.VerbRetry:
		p.askRetry(object)
		p.warnOfFailures(o, subscriber)
	case inspect.VerbDiscard:
		p.askDiscard(object)
	case inspect.VerbPass:
		p.askPass(object)
	case verbWithdraw:
		p.askWithdraw(object)
	case inspect.VerbResend:
		p.askResend(object, len(selected)-len(ids))
	}
	if chosen.skipped != "" {
		p.Effects = append(p.Effects, chosen.skipped)
	}
	if sends {
		if err := c.warnOfWithdrawn(ctx, chosen.parts, p); err != nil {
			return err
		}
	}
	if subscriber != "" {
		p.describeOthers(o, chosen.parts)
	}
	if chosen.limitedTo != "" && chosen.command != "" {
		p.Effects = append(p.Effects, "The equivalent command has no limit, and applies to all matches.")
	}
	if chosen.byFilter {
		p.Effects = append(p.Effects, "Events that have started to match since "+words.Clock(p.Now, p.Now)+" are not affected.")
	}
	return nil
}

// recipient is a subscriber, and the number of its deliveries that an action changes.
type recipient struct{ Name, Deliveries string }

// countDeliveries counts parts by subscriber, however many there are. A part without a subscriber
// counts for the name fallback.
func (p *confirmPage) countDeliveries(parts []states.Part, fallback string) {
	counts := make(map[string]int64)
	for _, part := range parts {
		counts[cmp.Or(part.Subscriber, fallback)]++
	}
	p.Deliveries = words.Quantity(int64(len(parts)), "delivery")
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		p.Recipients = append(p.Recipients, recipient{name, words.Quantity(counts[name], "delivery")})
	}
}

// listSamples lists the oldest of the count selected events. Each is shown with the error of its
// first delivery in parts.
func (p *confirmPage) listSamples(verb inspect.Verb, oldest []states.Event, parts []states.Part, count int64) {
	for _, e := range oldest {
		first := slices.IndexFunc(parts, func(part states.Part) bool { return part.Event == e.ID })
		s := sampleOf(e, parts[first].Subscriber)
		if verb == inspect.VerbResend {
			s.Error = "" // Any error is outdated, or belongs to another subscriber.
		}
		p.Samples = append(p.Samples, s)
	}
	more := count - int64(len(oldest))
	switch {
	case count == 1:
		p.ListTitle = "Event"
	case more == 0:
		p.ListTitle = "Events"
	default:
		p.ListTitle = "Oldest events"
		p.More = words.Count(more) + " more"
		p.MoreHref = p.Back
	}
}

func (p *confirmPage) describeSelection(chosen selection, count int64) {
	if !chosen.byFilter {
		return
	}
	if chosen.warning != "" {
		p.Warnings = append(p.Warnings, chosen.warning)
	}
	p.Lead = "All " + chosen.about + ". "
	if chosen.limitedTo != "" {
		p.Lead = "The " + chosen.limitedTo + " " + words.Count(count) + " " + chosen.about + ". "
	}
}

// actionObject holds the words with which a confirmation refers to the selected events.
type actionObject struct {
	count         int64
	name          string // "OrderPaid 17", or "3 events"
	theyAre, them string // "They are" and "them", or "It is" and "it"
	subscriber    string // empty for all subscribers
}

func newActionObject(first states.Event, count int64, subscriber string) actionObject {
	if count == 1 {
		name := fmt.Sprintf("%s %d", first.EventType, first.ID)
		return actionObject{count: count, name: name, theyAre: "It is", them: "it", subscriber: subscriber}
	}
	return actionObject{count: count, name: words.Quantity(count, "event"), theyAre: "They are", them: "them", subscriber: subscriber}
}

// phrase names the events and the subscriber, if there is one: "3 events for mail".
func (o actionObject) phrase() string {
	if o.subscriber == "" {
		return o.name
	}
	return o.name + " for " + o.subscriber
}

func (p *confirmPage) askRetry(o actionObject) {
	p.Question = "Retry " + o.phrase() + " now?"
	p.Button = "Retry " + words.Quantity(o.count, "event")
	p.Effects = []string{
		"Each event is retried as soon as its subscriber can take it, which uses one attempt.",
		"The events of each aggregate are delivered in order, followed by the events that are held behind them.",
	}
}

func (p *confirmPage) askDiscard(o actionObject) {
	p.Question = "Discard " + o.phrase() + "?"
	p.Button = "Discard " + words.Quantity(o.count, "event")
	p.Danger = true
	p.BackText = "Keep " + o.them
	p.Lead += o.theyAre + " discarded, and will not be delivered to " + cmp.Or(o.subscriber, "the subscribers below") + "."
	p.Effects = []string{
		"Each event is copied to the table events.outbox_discarded first. " +
			"To restore one, see " + manual.URL + "recovery.md#putting-an-event-back",
		"A later replay skips " + o.them + ", and no other event is held behind " + o.them + ".",
	}
	p.askToType(o.count)
}

// askToType makes the operator type the number of events, if there are several.
func (p *confirmPage) askToType(events int64) {
	if events > 1 {
		p.CountToType = strconv.FormatInt(events, 10)
	}
}

func (p *confirmPage) askPass(o actionObject) {
	p.Question = "Dead-letter " + o.phrase() + "?"
	p.Button = "Dead-letter " + words.Quantity(o.count, "event")
	p.Lead += o.theyAre + " withdrawn, and later events of the same aggregate overtake " + o.them + "."
	p.Warnings = append(p.Warnings, "This breaks the order: "+cmp.Or(o.subscriber, "a subscriber")+" gets the later events without "+o.them+".")
	p.Effects = []string{
		waitsForCalls,
		"A call that takes longer is not interrupted, and held events wait for it. If it hangs, restart the worker.",
		staysWithdrawn,
	}
}

// warnOfFailures warns that a retry will probably fail, if all of a subscriber's recent calls have
// failed.
func (p *confirmPage) warnOfFailures(o *status.Overview, subscriber string) {
	for _, s := range o.Subscribers {
		calls := s.Calls.All.Now()
		allFail := s.FailsSince != nil && calls > 0 && s.Calls.Failed.Now() >= calls
		if allFail && (subscriber == "" || subscriber == s.Name) {
			p.Warnings = append(p.Warnings, s.Name+" has failed every attempt since "+words.Minute(*s.FailsSince)+
				". If it still does, each event uses up an attempt for nothing.")
			return
		}
	}
}

// warnOfUnserved adds a warning if the subscriber of any of parts would not be called.
func (c *Console) warnOfUnserved(ctx context.Context, parts []states.Part, p *confirmPage) error {
	var params eventsdb.CountUnservedParams
	for _, part := range parts {
		params.Ids = append(params.Ids, part.Event)
		params.Subscribers = append(params.Subscribers, part.Subscriber)
	}
	unserved, err := c.queries().CountUnserved(ctx, params)
	if unserved > 0 {
		p.Warnings = append(p.Warnings, "The subscriber of "+words.Quantity(unserved, "event")+
			" is missing, or has dropped the type. Such an event waits for a version that has it.")
	}
	return err
}

// describeOthers explains how an action for one subscriber affects the other subscribers. A failure
// that is stored in the event's own row, rather than per subscriber, applies to the whole unnamed
// group. That group may have gained subscribers since the failure.
func (p *confirmPage) describeOthers(o *status.Overview, parts []states.Part) {
	unnamed := unnamedGroup(o)
	inRow := slices.ContainsFunc(parts, func(part states.Part) bool { return part.Subscriber == "" })
	switch {
	case inRow && len(unnamed) > 1:
		p.Warnings = append(p.Warnings, "A failure here was recorded for the whole event. So the action applies to each of these "+
			"subscribers that still waits for it: "+strings.Join(unnamed, ", ")+".")
	case len(o.Subscribers) > 1:
		p.Effects = append(p.Effects, "Other subscribers are not affected.")
	}
}

// unnamedGroup returns the names of that group's subscribers, except the missing ones.
func unnamedGroup(o *status.Overview) (names []string) {
	for _, s := range o.Subscribers {
		if s.Group == "" && !s.Missing {
			names = append(names, s.Name)
		}
	}
	return names
}

// ownerOfRows says whom a [states.Part] without a subscriber can stand for.
func ownerOfRows(o *status.Overview) string {
	if names := unnamedGroup(o); len(names) == 1 {
		return names[0] + ", or no subscriber"
	}
	return "the unnamed group, or no subscriber"
}
