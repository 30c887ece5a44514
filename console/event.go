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

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
)

// eventPage answers: what happened to this event?
type eventPage struct {
	frame
	*admin.Detail
	Sum        string       // a sentence beside the state
	Waiting    admin.Number // events that wait for this one
	WaitingFor string       // the subscribers for which they wait; empty: all
	Rows       []deliveryRow
	ForAll     eventActions
	Timeline   []step

	EnvelopeVersion int
	Size            string
	Content         template.HTML // empty: the payload is hidden
	MayAsk          bool

	Order, Causes []neighbour
	More          string
	MoreHref      string
	IDs           []identifier
}

// identifier is one of an event's ids. Href leads to the events that share it, if it is set.
type identifier struct{ Name, Value, Href string }

// step is a moment in an event's life.
type step struct {
	Kind        string // past, fail, wait, next or last
	At          template.HTML
	Title, Text string
	Stack       string // of a panic
	Subscribers []attempt
}

// attempt says what a subscriber did with the event.
type attempt struct{ State, Name, Error, Text string }

// neighbour is another event beside this one.
type neighbour struct {
	ID         int64
	Type, Href string
	State      admin.State
	At         template.HTML
	Depth      int
}

// eventID reads the parameter id.
func eventID(text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, &refusal{http.StatusBadRequest, "That is not the id of an event", "It is a whole number."}
	}
	return id, nil
}

func (c *Console) showEvent(w http.ResponseWriter, r *http.Request) error {
	id, err := eventID(r.URL.Query().Get("id"))
	if err != nil {
		return err
	}
	d, err := admin.Show(r.Context(), c.cfg.DB, id)
	if err != nil {
		return err
	}
	around, err := admin.LookAround(r.Context(), c.cfg.DB, d, 2, 4)
	if err != nil {
		return err
	}
	if _, err := c.overview.get(r.Context(), c.cfg.DB, known); err != nil { // for the page's frame
		return err
	}
	p := &eventPage{frame: frame{Title: fmt.Sprintf("%s %d", d.EventType, d.ID), At: "Events", Now: time.Now().UTC()}, Detail: d}
	if d.State != admin.Published && d.State != admin.Dead || slices.ContainsFunc(d.LackedBy, func(l admin.Lack) bool { return l.State != admin.Dead }) {
		p.Every = 5
	}
	p.summarise()
	p.listSubscribers()
	p.offerForAll()
	p.tell()
	p.place(around)
	p.showPayload(c, r)
	return c.render(w, "event", http.StatusOK, p)
}

// summarise says in a sentence how the event stands.
func (p *eventPage) summarise() {
	d := p.Detail
	var worst, holding []string
	for _, l := range d.LackedBy {
		if l.LaterWaiting > 0 { // they wait for the same events
			p.Waiting.N = max(p.Waiting.N, l.LaterWaiting)
			holding = append(holding, l.Subscriber)
		}
		if l.Subscriber != "" && l.Standing() == d.State {
			worst = append(worst, l.Subscriber)
		}
	}
	p.Waiting.AtLeast = d.LaterAtLeast
	p.WaitingFor = strings.Join(holding, ", ")
	switch d.State {
	case admin.Retrying:
		if len(d.LackedBy) == 0 {
			p.Waiting.N = d.LaterWaiting
		}
		p.Sum = "for " + words.Duration(p.Now.Sub(d.OccurredAt)) + "."
	case admin.Dead:
		if len(worst) > 0 {
			p.Sum = "for " + strings.Join(worst, ", ") + ". "
		}
		if p.Waiting.N == 0 {
			p.Sum += "Nothing waits for it."
		}
	case admin.Published:
		if d.Delivered() != nil {
			p.Sum = "after " + words.Duration(d.PublishedAt.Sub(d.OccurredAt)) + "."
		}
	case admin.Held:
		p.Sum = fmt.Sprintf("behind event %d, which fails.", d.BlockedBy)
	case admin.Pending:
		p.Sum = "for " + words.Duration(p.Now.Sub(d.OccurredAt)) + "."
	case admin.Waiting:
		p.Sum = "for " + strings.Join(worst, ", ") + "."
	}
}

// tell writes the event's life: what happened, and what comes.
func (p *eventPage) tell() {
	d := p.Detail
	type moment struct {
		at time.Time
		step
	}
	moments := []moment{{d.OccurredAt, step{Kind: "past", Title: "Committed"}}}
	tries := make(map[string]int)
	last := make(map[string]string)
	for _, f := range d.Failures {
		title := "A call failed"
		text := "after " + words.Duration(f.Took)
		switch {
		case f.Subscriber == "":
			moments = append(moments, moment{f.At, step{Kind: "fail", Title: "No subscriber", Text: "for this type"}})
			continue
		case f.Free:
			text += ", and used no attempt"
		default:
			tries[f.Subscriber]++
			title = fmt.Sprintf("Attempt %d failed", tries[f.Subscriber])
		}
		a := attempt{State: "bad", Name: f.Subscriber, Error: f.Error}
		if last[f.Subscriber] == f.Error {
			a.Error = ""
			a.Text = "same error"
		}
		last[f.Subscriber] = f.Error
		s := step{Kind: "fail", Title: title, Text: text, Stack: f.Stack, Subscribers: []attempt{a}}
		moments = append(moments, moment{f.At, s})
	}
	for _, s := range unrecorded(d) {
		moments = append(moments, moment{d.OccurredAt.Add(time.Millisecond), s})
	}
	for _, a := range d.Actions {
		moments = append(moments, moment{a.At, step{Kind: "past", Title: done[a.Verb], Text: d.Describe(a)}})
	}
	if d.Delivered() != nil {
		text := ""
		if len(d.Failures) > 0 {
			text = "with attempt " + fmt.Sprint(tries[d.Failures[0].Subscriber]+1)
		}
		moments = append(moments, moment{*d.PublishedAt, step{Kind: "past", Title: "Published", Text: text}})
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return a.at.Compare(b.at) })
	for i, m := range moments {
		if i > 0 {
			if gap := m.at.Sub(moments[i-1].at); gap >= 10*time.Second {
				p.Timeline = append(p.Timeline, step{Kind: "wait", Text: words.Duration(gap)})
			}
		}
		m.step.At = exact(m.at, p.Now)
		p.Timeline = append(p.Timeline, m.step)
	}
	p.foresee()
}

// unrecorded returns the failures that have an error and no attempt in the history.
func unrecorded(d *admin.Detail) (steps []step) {
	own := admin.Lack{Attempts: d.Attempts, LastError: d.LastError}
	for i, l := range append([]admin.Lack{own}, d.LackedBy...) {
		recorded := slices.ContainsFunc(d.Failures, func(f admin.Failure) bool { return i == 0 || f.Subscriber == l.Subscriber })
		if recorded || l.LastError == "" || i > 0 && l.LastError == own.LastError {
			continue
		}
		title := "Failed"
		if l.Attempts > 0 {
			title = words.Events(int64(l.Attempts), "attempt") + " failed"
		}
		steps = append(steps, step{Kind: "fail", Title: title, Subscribers: []attempt{{State: "bad", Name: l.Subscriber, Error: l.LastError}}})
	}
	return steps
}

// done says what an operator has done.
var done = map[admin.Verb]string{
	admin.VerbRetry: "Retried", admin.VerbResend: "Sent again", admin.VerbPass: "Made a dead letter", admin.VerbDiscard: "Discarded",
}

// foresee adds what comes next: attempts in the order of their times, then what has no time.
func (p *eventPage) foresee() {
	var timed []admin.Lack
	var waiting, ended []step
	lacks := p.LackedBy
	if len(lacks) == 0 && p.State != admin.Published && p.State != admin.Pending {
		lacks = []admin.Lack{{State: p.State, NextRetryAt: p.NextRetryAt, Behind: p.BlockedBy}}
	}
	for _, l := range lacks {
		switch {
		case l.State == admin.Dead && l.Subscriber != "":
			ended = append(ended, step{Kind: "last", Text: "Given up for " + l.Subscriber})
		case l.State == admin.Dead && p.Unclaimed():
			ended = append(ended, step{Kind: "last", Text: "Nobody subscribes to this type. A worker that does gets the event when it starts"})
		case l.State == admin.Dead:
			ended = append(ended, step{Kind: "last", Text: "Given up. It is not tried again by itself"})
		case l.Behind != 0 && l.Subscriber == "":
			waiting = append(waiting, step{Kind: "next", Text: fmt.Sprintf("Goes out after event %d", l.Behind)})
		case l.Behind != 0:
			waiting = append(waiting, step{Kind: "next", Text: fmt.Sprintf("%s gets it after event %d", l.Subscriber, l.Behind)})
		case l.State == admin.Waiting:
			waiting = append(waiting, step{Kind: "next", Text: l.Subscriber + " has yet to get it"})
		default:
			l.NextRetryAt = cmp.Or(l.NextRetryAt, &p.Now)
			timed = append(timed, l)
		}
	}
	slices.SortStableFunc(timed, func(a, b admin.Lack) int { return a.NextRetryAt.Compare(*b.NextRetryAt) })
	for _, l := range timed {
		p.Timeline = append(p.Timeline, p.nextAttempt(l.Subscriber, *l.NextRetryAt))
	}
	p.Timeline = slices.Concat(p.Timeline, waiting, ended)
}

func (p *eventPage) nextAttempt(subscriber string, at time.Time) step {
	s := step{Kind: "next", At: clock(at, p.Now), Title: "Next attempt", Text: "is due"}
	if at.After(p.Now) {
		s.Text = "in " + words.Duration(at.Sub(p.Now))
	}
	if subscriber != "" {
		s.Title += " of " + subscriber
	}
	return s
}

// place shows the event among others.
func (p *eventPage) place(a admin.Around) {
	view := func(e admin.Event, depth int) neighbour {
		n := neighbour{ID: e.ID, Type: e.EventType, State: e.State, At: clock(e.OccurredAt, p.Now), Depth: depth}
		if e.ID != p.ID {
			n.Href = eventLink(e.ID)
		}
		return n
	}
	for _, e := range a.Order {
		p.Order = append(p.Order, view(e, 0))
	}
	if shown := int64(len(a.Order)); shown > 0 {
		p.MoreHref = aggregateLink(p.AggregateType + "/" + p.AggregateID.String())
		p.More = "All events of this " + p.AggregateType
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

// showPayload adds what is inside, unless it is hidden.
func (p *eventPage) showPayload(c *Console, r *http.Request) {
	envelope, err := event.ParseEnvelope(p.Payload)
	data := envelope.Data
	if err != nil {
		data = p.Payload
	}
	p.EnvelopeVersion = envelope.Version
	p.Size = size(len(data))
	asked := r.URL.Query().Get("payload") == "show"
	p.MayAsk = c.cfg.Payloads == PayloadsAsked
	if c.cfg.Payloads == PayloadsShown || p.MayAsk && asked {
		p.Content = pretty(data)
	}
	if p.MayAsk && asked {
		p.Every = 0
		c.cfg.Log.Info().Str("by", c.cfg.User(r)).Int64("event_id", p.ID).Msg("payload_shown")
	}
	add := func(name, value string) {
		if value != "" {
			p.IDs = append(p.IDs, identifier{Name: name, Value: value})
		}
	}
	add("Public id", p.PublicID.String())
	if p.AggregateKey != "" {
		add("Key", p.Aggregate())
	}
	add("Aggregate", p.AggregateID.String())
	add("Publisher", envelope.Metadata.Publisher)
	if id := envelope.Metadata.CorrelationID; id != "" {
		p.IDs = append(p.IDs, identifier{Name: "Correlation", Value: id, Href: "events?find=" + url.QueryEscape(id)})
	}
	if parts := strings.Split(envelope.Metadata.TraceParent, "-"); len(parts) == 4 {
		add("Trace", parts[1])
	}
}

func size(bytes int) string {
	switch {
	case bytes < 10_000:
		return words.Events(int64(bytes), "byte")
	case bytes < 10_000_000:
		return words.Count(int64(bytes/1000)) + " kB"
	}
	return words.Count(int64(bytes/1_000_000)) + " MB"
}
