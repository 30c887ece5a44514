package console

import (
	"cmp"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// eventPage shows one event: its state for each subscriber, its history and its payload.
type eventPage struct {
	layout
	*inspect.Detail
	ShownState  states.State  // see [shownState]
	StateDetail string        // the text that follows the state in the header
	Waiting     states.Number // the number of later events that this event blocks
	WaitingFor  string        // the subscribers for which they are blocked; empty for all
	Rows        []deliveryRow
	Unconcerned []deliveryRow // the subscribers that are folded into one line
	ForAll      eventActions  // the buttons that apply to all subscribers
	Timeline    []timelineStep
	Pauses      []status.ReceiverPause // those that delay its open deliveries

	EnvelopeVersion   int
	Size              string
	Content           template.HTML // the formatted payload; empty if it is hidden
	Attributes        template.HTML // hidden with the payload
	CanRequestPayload bool

	AggregateEvents []neighbour // the nearby events of the same aggregate
	Causes          []neighbour // the causation chain: the cause, this event and its effects
	MoreHref        string      // the link to all events of the aggregate
	IDs             []identifier
}

// identifier is one of an event's ids. Href, if set, links to the events that share the id.
type identifier struct{ Name, Value, Href string }

// timelineStep is one entry in an event's timeline.
type timelineStep struct {
	Kind        string // the CSS class: past, fail, wait, next or last
	At          template.HTML
	Title, Text string
	Stack       string // the stack trace, if the handler panicked
	Subscribers []attempt
}

// attempt is a subscriber's failed attempt within a timeline step.
type attempt struct{ State, Name, Error, Text string }

// neighbour is an event that is related to the page's event, by aggregate or by causation.
type neighbour struct {
	states.Event
	Href  string // empty for the page's own event
	At    template.HTML
	Depth int // the indentation in the causation chain
}

// parseEventID parses an event id from a request parameter.
func parseEventID(text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, &pageError{http.StatusBadRequest, "That is not the id of an event", "An event id is an integer."}
	}
	return id, nil
}

func (c *Console) showEvent(w http.ResponseWriter, r *http.Request) error {
	id, err := parseEventID(r.URL.Query().Get("id"))
	if err != nil {
		return err
	}
	d, err := inspect.Show(r.Context(), c.cfg.DB, id)
	if err != nil {
		return err
	}
	around, err := inspect.LookAround(r.Context(), c.cfg.DB, d, 2, 4)
	if err != nil {
		return err
	}
	// The layout takes the database name and the schema version from the cached overview.
	if _, err := c.overview.get(r.Context(), c.cfg.DB, longMaxAge); err != nil {
		return err
	}

	p := &eventPage{
		layout: layout{Title: fmt.Sprintf("%s %d", d.EventType, d.ID), Section: "Events", Now: time.Now().UTC()},
		Detail: d,
	}
	isFinal := d.State == states.Published || d.State == states.Dead
	hasOpenDelivery := slices.ContainsFunc(d.LackedBy, func(l states.Delivery) bool { return l.State != states.Dead })
	if !isFinal || hasOpenDelivery {
		p.RefreshSeconds = 5
	}
	p.Pauses, err = status.ReceiverPausesOfEvent(r.Context(), c.cfg.DB, d)
	if err != nil {
		return err
	}
	p.ShownState = shownState(d.Event)
	if isDiscarded(d) {
		p.ShownState = discarded
	}
	p.summarise()
	p.listSubscribers()
	p.offerForAll()
	p.buildTimeline()
	p.listNeighbours(around)
	p.showPayload(c, r)
	return c.render(w, "event", http.StatusOK, p)
}

// discarded heads an event that is published only because an operator has discarded it.
const discarded states.State = "discarded"

// isDiscarded reports whether the event was discarded, and no subscriber has received it.
func isDiscarded(d *inspect.Detail) bool {
	isDiscard := func(a inspect.Action) bool { return a.Verb == inspect.VerbDiscard }
	mayHaveIt := func(o delivery.Outcome) bool { return o.Answer == delivery.Delivered || o.Answer == delivery.Unknown }
	return d.State == states.Published && slices.ContainsFunc(d.Actions, isDiscard) && !slices.ContainsFunc(d.Outcomes, mayHaveIt)
}

// summarise fills in the header's sentence about the event's state and the events that it blocks.
func (p *eventPage) summarise() {
	d := p.Detail
	var inEventState, blockedSubscribers []string
	for _, l := range d.LackedBy {
		if l.LaterWaiting > 0 { // The subscribers' counts overlap, so they are not summed.
			p.Waiting.N = max(p.Waiting.N, l.LaterWaiting)
			blockedSubscribers = append(blockedSubscribers, l.Subscriber)
		}
		if l.Subscriber != "" && l.Standing() == d.State {
			inEventState = append(inEventState, l.Subscriber)
		}
	}
	p.Waiting.AtLeast = d.LaterAtLeast
	p.WaitingFor = strings.Join(blockedSubscribers, ", ")

	switch d.State {
	case states.Retrying:
		if len(d.LackedBy) == 0 {
			p.Waiting.N = d.LaterWaiting
		}
		p.StateDetail = "for " + words.Duration(p.Now.Sub(d.OccurredAt)) + "."
	case states.Dead:
		if len(inEventState) > 0 {
			p.StateDetail = "for " + strings.Join(inEventState, ", ") + ". "
		}
		if p.Waiting.N == 0 {
			p.StateDetail += "It blocks no other event."
		}
	case states.Published:
		if d.Delivered() != nil {
			p.StateDetail = "after " + words.Duration(d.PublishedAt.Sub(d.OccurredAt)) + "."
		}
	case states.Held:
		p.StateDetail = fmt.Sprintf("behind event %d, which is retrying.", d.BlockedBy)
	case states.Pending:
		p.StateDetail = "for " + words.Duration(p.Now.Sub(d.OccurredAt)) + "."
	case states.Waiting:
		p.StateDetail = "for " + strings.Join(inEventState, ", ") + "."
	}
}

// buildTimeline lists the event's history in order of time, followed by its upcoming steps.
func (p *eventPage) buildTimeline() {
	d := p.Detail
	type moment struct {
		at time.Time
		timelineStep
	}
	moments := []moment{{d.OccurredAt, timelineStep{Kind: "past", Title: "Committed"}}}
	attempts := make(map[string]int)
	lastError := make(map[string]string)
	for _, f := range d.Failures {
		title := "A call failed"
		text := "after " + words.Duration(f.Took)
		switch {
		case f.Subscriber == "":
			moments = append(moments, moment{f.At, timelineStep{Kind: "fail", Title: "No subscriber", Text: "for this type"}})
			continue
		case f.Free:
			text += ", and used no attempt"
		case d.HistoryHasGaps(f.Subscriber):
			title = "An attempt failed"
			text += "; not all attempts are recorded"
		default:
			attempts[f.Subscriber]++
			title = fmt.Sprintf("Attempt %d failed", attempts[f.Subscriber])
		}
		a := attempt{State: "bad", Name: f.Subscriber, Error: f.Error}
		if lastError[f.Subscriber] == f.Error {
			a.Error = ""
			a.Text = "same error"
		}
		lastError[f.Subscriber] = f.Error
		s := timelineStep{Kind: "fail", Title: title, Text: text, Stack: f.Stack, Subscribers: []attempt{a}}
		moments = append(moments, moment{f.At, s})
	}
	for _, s := range unrecordedFailures(d) {
		moments = append(moments, moment{d.OccurredAt.Add(time.Millisecond), s})
	}
	for _, a := range d.Actions {
		moments = append(moments, moment{a.At, timelineStep{Kind: "past", Title: actionTitles[a.Verb], Text: d.Describe(a)}})
	}
	if d.Delivered() != nil {
		text := ""
		if len(d.Failures) > 0 {
			text = "on attempt " + fmt.Sprint(d.Attempts+1)
		}
		moments = append(moments, moment{*d.PublishedAt, timelineStep{Kind: "past", Title: "Published", Text: text}})
	}

	slices.SortStableFunc(moments, func(a, b moment) int { return a.at.Compare(b.at) })
	for i, m := range moments {
		if i > 0 {
			if gap := m.at.Sub(moments[i-1].at); gap >= 10*time.Second {
				p.Timeline = append(p.Timeline, timelineStep{Kind: "wait", Text: words.Duration(gap)})
			}
		}
		m.timelineStep.At = exactTime(m.at, p.Now)
		p.Timeline = append(p.Timeline, m.timelineStep)
	}
	p.addUpcomingSteps()
}

// unrecordedFailures returns steps for failures that are known only from a stored last error,
// because the attempt history has no entry for them.
func unrecordedFailures(d *inspect.Detail) (steps []timelineStep) {
	rowFailure := states.Delivery{Attempts: d.Attempts, LastError: states.WithoutMirror(d.Event).LastError}
	for i, l := range append([]states.Delivery{rowFailure}, d.LackedBy...) {
		isEventRow := i == 0
		recorded := slices.ContainsFunc(d.Failures, func(f inspect.Failure) bool {
			return isEventRow || f.Subscriber == l.Subscriber
		})
		isDuplicate := !isEventRow && l.LastError == rowFailure.LastError
		if recorded || l.LastError == "" || l.LastError == words.ErrorOfPass || isDuplicate {
			continue
		}
		title := "Failed"
		if l.Attempts > 0 {
			title = words.Quantity(int64(l.Attempts), "attempt") + " failed"
		}
		steps = append(steps, timelineStep{Kind: "fail", Title: title, Subscribers: []attempt{{State: "bad", Name: l.Subscriber, Error: l.LastError}}})
	}
	return steps
}

// actionTitles holds the timeline title of each operator action.
var actionTitles = map[inspect.Verb]string{
	inspect.VerbRetry:   "Retried",
	inspect.VerbResend:  "Resent",
	inspect.VerbPass:    "Dead-lettered",
	inspect.VerbDiscard: "Discarded",
	inspect.VerbRestore: "Opened to replays again",
	inspect.VerbEnd:     "Replay or resend ended",
}

// addUpcomingSteps appends the outstanding deliveries to the timeline: first the next attempts in
// order of time, then the waiting deliveries, then the dead letters.
func (p *eventPage) addUpcomingSteps() {
	var timed []states.Delivery
	var waiting, dead []timelineStep
	outstanding := p.LackedBy
	if len(outstanding) == 0 && p.State != states.Published && p.State != states.Pending {
		outstanding = []states.Delivery{{State: p.State, NextRetryAt: p.NextRetryAt, Behind: p.BlockedBy, Withdrawal: p.Withdrawal}}
	}
	for _, l := range outstanding {
		switch {
		case l.Withdrawal != nil:
			dead = append(dead, timelineStep{Kind: "last", Text: "Withdrawn from " + cmp.Or(l.Subscriber, "its subscribers")})
		case l.State == states.Dead && l.Subscriber != "":
			dead = append(dead, timelineStep{Kind: "last", Text: "Dead for " + l.Subscriber})
		case l.State == states.Dead && p.Unclaimed():
			text := "Nobody subscribes to this type, in any group. A worker that subscribes to it receives the event when it starts. " +
				"To ignore the type, " + words.HowToIgnoreAType
			dead = append(dead, timelineStep{Kind: "last", Text: text})
		case l.State == states.Dead:
			dead = append(dead, timelineStep{Kind: "last", Text: "Dead. It is not retried automatically"})
		case l.Behind != 0 && l.Subscriber == "":
			waiting = append(waiting, timelineStep{Kind: "next", Text: fmt.Sprintf("Held behind event %d", l.Behind)})
		case l.Behind != 0:
			waiting = append(waiting, timelineStep{Kind: "next", Text: fmt.Sprintf("%s gets it after event %d", l.Subscriber, l.Behind)})
		case l.State == states.Waiting:
			waiting = append(waiting, timelineStep{Kind: "next", Text: l.Subscriber + " has not received it yet"})
		default:
			l.NextRetryAt = cmp.Or(l.NextRetryAt, &p.Now)
			timed = append(timed, l)
		}
	}

	slices.SortStableFunc(timed, func(a, b states.Delivery) int { return a.NextRetryAt.Compare(*b.NextRetryAt) })
	for _, l := range timed {
		p.Timeline = append(p.Timeline, p.nextAttempt(l.Subscriber, *l.NextRetryAt))
	}
	p.Timeline = slices.Concat(p.Timeline, waiting, dead)
}

func (p *eventPage) nextAttempt(subscriber string, at time.Time) timelineStep {
	s := timelineStep{Kind: "next", At: clockTime(at, p.Now), Title: "Next attempt", Text: "is due"}
	if at.After(p.Now) {
		s.Text = "in " + words.Duration(at.Sub(p.Now))
	}
	if subscriber != "" {
		s.Title += " for " + subscriber
	}
	return s
}

// listNeighbours fills in the other events of the aggregate, and the causation chain.
func (p *eventPage) listNeighbours(a inspect.Around) {
	view := func(e states.Event, depth int) neighbour {
		n := neighbour{Event: e, At: clockTime(e.OccurredAt, p.Now), Depth: depth}
		n.State = p.ShownState
		if e.ID != p.ID {
			n.State = shownState(e)
			n.Href = eventLink(e.ID)
		}
		return n
	}
	for _, e := range a.Order {
		p.AggregateEvents = append(p.AggregateEvents, view(e, 0))
	}
	if len(a.Order) > 0 {
		p.MoreHref = aggregateLink(p.AggregateType + "/" + p.AggregateID.String())
	}

	if a.Cause == nil && len(a.Effects) == 0 {
		return
	}
	depth := 0
	if a.Cause != nil {
		p.Causes = append(p.Causes, view(*a.Cause, 0))
		depth = 1
	}
	p.Causes = append(p.Causes, view(p.Event, depth))
	for _, e := range a.Effects {
		p.Causes = append(p.Causes, view(e, depth+1))
	}
}

// showPayload fills in the event's identifiers and, if [Config.Payloads] allows it, its payload.
func (p *eventPage) showPayload(c *Console, r *http.Request) {
	envelope, err := event.ParseEnvelope(p.Payload)
	data := envelope.Data
	if err != nil {
		data = p.Payload
	}
	p.EnvelopeVersion = envelope.Version
	p.Size = formatSize(len(data))
	asked := r.URL.Query().Get("payload") == "show"
	p.CanRequestPayload = c.cfg.Payloads == PayloadsAsked
	if c.cfg.Payloads == PayloadsShown || p.CanRequestPayload && asked {
		command := fmt.Sprintf("outbox events show %d -o json", p.ID)
		p.Content = formatJSON(data, command)
		p.Attributes = formatAttributes(envelope, command)
	}
	if p.CanRequestPayload && asked {
		p.RefreshSeconds = 0 // Each refresh would log another access.
		c.cfg.Log.Info().Str("by", c.cfg.User(r)).Int64("event_id", p.ID).Msg("payload_shown")
	}

	add := func(name, value string) {
		if value != "" {
			p.IDs = append(p.IDs, identifier{Name: name, Value: value})
		}
	}
	add("Public id", p.PublicID.String())
	if p.AggregateKey != "" {
		add("Aggregate", p.Aggregate())
	}
	add("Aggregate id", p.AggregateID.String())
	add("Publisher", envelope.Metadata.Publisher)
	if id := envelope.Metadata.CorrelationID; id != "" {
		p.IDs = append(p.IDs, identifier{Name: "Correlation id", Value: id, Href: "events?find=" + url.QueryEscape(id)})
	}
	if parts := strings.Split(envelope.Metadata.TraceParent, "-"); len(parts) == 4 {
		add("Trace id", parts[1])
	}
}

// formatAttributes returns "" for an event without attributes. See [formatJSON] for command.
func formatAttributes(envelope event.Envelope, command string) template.HTML {
	if envelope.Metadata.Attributes == "" {
		return ""
	}
	return formatJSON([]byte(envelope.Metadata.Attributes), command)
}

func formatSize(bytes int) string {
	switch {
	case bytes < 10_000:
		return words.Quantity(int64(bytes), "byte")
	case bytes < 10_000_000:
		return words.Count(int64(bytes/1000)) + " kB"
	}
	return words.Count(int64(bytes/1_000_000)) + " MB"
}
