package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/pgsession"
	"github.com/outbox/outbox/internal/lib/words"
)

const (
	// actOnAtMost is how many events one action takes.
	actOnAtMost = 50_000
	// formLimit is the largest form, in bytes. It names each event.
	formLimit = 8 << 20
	// actionTime is how long an action may take. It goes on if the browser leaves.
	actionTime = 5 * time.Minute
)

// confirmPage answers: what exactly will this do?
type confirmPage struct {
	frame
	Question, Lead, Warning string
	Do                      admin.Verb
	Parts                   []string // see writeParts
	Subscriber              string
	About                   string
	Samples                 []sample
	ListTitle               string
	More, MoreHref          string
	Effects                 []string
	Type                    string // to be typed
	Button                  string
	Danger                  bool
	Back, BackText          string
	Terminal                string
	Progress                *admin.Progress
}

type sample struct {
	ID                int64
	Type, Href, Error string
}

// sampleOf shows an event with its error, or with that of the first subscriber that has one.
func sampleOf(e admin.Event) sample {
	s := sample{ID: e.ID, Type: e.EventType, Href: eventLink(e.ID), Error: e.LastError}
	for _, l := range e.LackedBy {
		s.Error = cmp.Or(s.Error, l.LastError)
	}
	return s
}

var errReadOnly = &refusal{http.StatusForbidden, "This console only shows", "Nothing was changed. Whoever runs it can allow actions: outbox run --console-actions, or Config.Actions."}

// confirm asks before something is done. It changes nothing.
func (c *Console) confirm(w http.ResponseWriter, r *http.Request) error {
	if !c.cfg.Actions {
		return errReadOnly
	}
	v := r.URL.Query()
	p := &confirmPage{frame: frame{At: "Events"}, Do: admin.Verb(v.Get("do")), Subscriber: v.Get("subscriber"), Back: "events?" + without(v, "do").Encode(), BackText: "Cancel"}
	if p.Do == admin.VerbPause || p.Do == admin.VerbResume {
		return c.confirmPause(w, r, p)
	}
	chosen, err := c.choose(r.Context(), v, p)
	if err != nil {
		return err
	}
	if len(chosen.parts) == 0 {
		return &refusal{http.StatusNotFound, "No event matches any more", "Nothing was changed."}
	}
	if len(chosen.first) == 0 {
		return admin.ErrNotFound
	}
	if len(v["id"]) == 1 {
		p.Back = "event?id=" + url.QueryEscape(v.Get("id"))
	}
	p.Parts = writeParts(chosen.parts)
	for _, e := range chosen.first {
		p.Samples = append(p.Samples, sampleOf(e))
	}
	n := countEvents(chosen.parts)
	p.ListTitle = "The oldest of them"
	if n <= int64(len(p.Samples)) {
		p.ListTitle = "All of them"
	} else {
		p.More, p.MoreHref = words.Count(n-int64(len(p.Samples)))+" more", p.Back
	}
	p.word(c, n, chosen)
	p.Title = p.Question
	return c.render(w, "confirm", http.StatusOK, p)
}

func without(v url.Values, name string) url.Values {
	rest := url.Values{}
	for k, list := range v {
		if k != name {
			rest[k] = list
		}
	}
	return rest
}

// choice of events for an action.
type selection struct {
	parts []admin.Part
	first []admin.Event
	all   bool // all that match a filter
}

// wanted is the state that events must have for an action.
var wanted = map[admin.Verb][]admin.State{
	admin.VerbRetry: {admin.Retrying, admin.Dead}, admin.VerbDiscard: {admin.Dead}, admin.VerbPass: {admin.Retrying}, admin.VerbResend: {admin.Published},
}

// choose finds the events that an action is about: those with the given ids, or all that match a
// filter.
func (c *Console) choose(ctx context.Context, v url.Values, p *confirmPage) (s selection, err error) {
	states := wanted[p.Do]
	if states == nil {
		return s, &refusal{http.StatusBadRequest, "There is no such action", "Nothing was changed."}
	}
	if ids := v["id"]; len(ids) > 0 {
		for _, text := range ids {
			id, err := eventID(text)
			if err != nil {
				return s, err
			}
			parts, err := c.partsOf(ctx, id, states)
			if err != nil {
				return s, err
			}
			s.parts = append(s.parts, parts...)
		}
		p.About = "chosen one by one"
	} else {
		f, err := parseFilter(v)
		if err != nil {
			return s, &refusal{http.StatusBadRequest, "The filter means nothing", err.Error()}
		}
		if !slices.Contains(states, f.State) || p.Do == admin.VerbResend {
			return s, &refusal{http.StatusBadRequest, "These events cannot be chosen together", "Choose them one by one."}
		}
		if s.parts, err = admin.FindOldest(ctx, c.cfg.DB, f, actOnAtMost); err != nil {
			return s, err
		}
		s.all, p.About = true, f.String()
		p.Terminal = strings.Replace(command(f), "events list", "events "+string(p.Do)+" --all", 1)
		if p.Do == admin.VerbDiscard { // which is only for dead letters
			p.Terminal = strings.Replace(p.Terminal, " --state dead", "", 1)
		}
	}
	s.parts = s.parts[:min(len(s.parts), actOnAtMost)]
	var ids []int64
	for _, part := range s.parts[:min(3, len(s.parts))] {
		ids = append(ids, part.Event)
	}
	s.first, err = admin.Read(ctx, c.cfg.DB, ids)
	return s, err
}

// partsOf returns what an action takes of one event.
func (c *Console) partsOf(ctx context.Context, id int64, states []admin.State) ([]admin.Part, error) {
	if states[0] == admin.Published {
		return []admin.Part{{Event: id}}, nil
	}
	var wrong error
	var parts []admin.Part
	for _, state := range states {
		found, err := admin.Choose(ctx, c.cfg.DB, []int64{id}, state, "")
		if other, ok := errors.AsType[*admin.StateError](err); ok {
			wrong = &refusal{http.StatusConflict, "That has changed meanwhile", other.Error() + ". Nothing was changed."}
			continue
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, found...)
	}
	if len(parts) > 0 {
		wrong = nil
	}
	return parts, wrong
}

// countEvents counts events: an event can have a part for each of several subscribers.
func countEvents(parts []admin.Part) int64 {
	ids := make(map[int64]bool, len(parts))
	for _, p := range parts {
		ids[p.Event] = true
	}
	return int64(len(ids))
}

// word writes the question and what happens.
func (p *confirmPage) word(c *Console, n int64, s selection) {
	it, them := words.Count(n)+" events", "They are"
	if n == 1 {
		it, them = fmt.Sprintf("%s %d", p.Samples[0].Type, p.Samples[0].ID), "It is"
	}
	if s.all {
		p.Lead = "All " + p.About + "."
		if len(s.parts) == actOnAtMost {
			p.Lead = "The oldest " + words.Count(n) + " " + p.About + "."
		}
	}
	switch p.Do {
	case admin.VerbRetry:
		p.Question, p.Button = "Retry "+it+" now?", "Retry "+words.Events(n, "event")
		p.Effects = []string{"Each is sent at once, and uses up one attempt.", "Those of one aggregate go out in their order. Later events that wait for them follow."}
		if s.all {
			p.Effects = append(p.Effects, "Events that have come to match since "+p.now().Format("15:04:05")+" are left alone.")
		}
		p.warn(c)
	case admin.VerbDiscard:
		p.Question, p.Button, p.Danger, p.BackText = "Discard "+it+"?", "Discard "+words.Events(n, "event"), true, "Keep them"
		p.Lead = strings.TrimSpace(p.Lead + " " + them + " given up for good. The subscribers that failed never get " + map[bool]string{true: "it.", false: "them."}[n == 1])
		p.Effects = []string{"A copy of each goes to the table events.outbox_discarded first. The runbook says how to put one back.", "No other event waits for them."}
		if n > 1 {
			p.Type = strconv.FormatInt(n, 10)
		}
	case admin.VerbPass:
		p.Question, p.Button = "Let the others pass "+it+"?", "Let them pass"
		p.Lead = "It becomes a dead letter, and the later events of its aggregate no longer wait for it."
		p.Warning = "This breaks the order: a subscriber gets the later events without this one."
		p.Effects = []string{"The others go out at once.", "This one stays until somebody retries or discards it. If it is retried, it comes after them."}
	case admin.VerbResend:
		p.Question, p.Button = "Send "+it+" again?", "Send again"
		p.Lead = them + " sent to the subscribers that have " + map[bool]string{true: "it", false: "them"}[n == 1] + " already. Whoever deduplicates by the public id drops the repetition."
		p.Effects = []string{"Each of those subscribers gets it once more, after later events of its aggregate.", "If one of them fails, it is tried again as always."}
	}
}

func (p *confirmPage) now() time.Time {
	if p.Now.IsZero() {
		p.Now = time.Now().UTC()
	}
	return p.Now
}

// warn says if a retry would fail as well.
func (p *confirmPage) warn(c *Console) {
	o := c.overview.last()
	if o == nil {
		return
	}
	for _, s := range o.Subscribers {
		all, failed := s.Calls.All.Now(), s.Calls.Failed.Now()
		if (p.Subscriber == "" || p.Subscriber == s.Name) && s.FailsSince != nil && all > 0 && failed >= all {
			p.Warning = s.Name + " has failed every attempt since " + s.FailsSince.Format("15:04") + ". If it still does, each event uses up an attempt for nothing."
			return
		}
	}
}

func (c *Console) confirmPause(w http.ResponseWriter, r *http.Request, p *confirmPage) error {
	c.overview.forget() // the subscriber may be new
	o, err := c.overview.get(r.Context(), c.cfg.DB, known)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(o.Subscribers, func(s admin.SubscriberStatus) bool { return s.Name == p.Subscriber })
	if i < 0 {
		return &refusal{http.StatusNotFound, "There is no such subscriber", "Nothing was changed."}
	}
	p.At, p.Back = "Overview", "."
	p.Terminal = "outbox " + string(p.Do) + " " + words.Shell(p.Subscriber)
	if p.Do == admin.VerbPause {
		p.Question, p.Button = "Pause "+p.Subscriber+"?", "Pause "+p.Subscriber
		p.Lead = "Its events wait, and use up no attempts. Every other subscriber goes on."
		p.Effects = []string{
			"About " + perMinute(o.Subscribers[i].Calls.All.Now()) + " new events a minute wait for it.",
			"The pause survives restarts, and ends when somebody resumes " + p.Subscriber + ".", "Then its events go out at once, and those of one aggregate in their order.",
		}
	} else {
		p.Question, p.Button = "Resume "+p.Subscriber+"?", "Resume "+p.Subscriber
		p.Lead = "Everything that waits for it goes out at once, also what failed and waits for its next attempt."
	}
	p.Title = p.Question
	return c.render(w, "confirm", http.StatusOK, p)
}

// writeParts writes parts for a form, a text for each subscriber: its name, and the ids of the
// events, each as the difference to the one before it.
func writeParts(parts []admin.Part) (texts []string) {
	by := make(map[string]*strings.Builder)
	last := make(map[string]int64)
	var names []string
	for _, p := range parts {
		b := by[p.Subscriber]
		if b == nil {
			b = &strings.Builder{}
			b.WriteString(url.QueryEscape(p.Subscriber))
			by[p.Subscriber], names = b, append(names, p.Subscriber)
		}
		fmt.Fprintf(b, " %d", p.Event-last[p.Subscriber])
		last[p.Subscriber] = p.Event
	}
	for _, name := range names {
		texts = append(texts, by[name].String())
	}
	return texts
}

func readParts(texts []string) (parts []admin.Part, err error) {
	for _, text := range texts {
		fields := strings.Split(text, " ")
		subscriber, err := url.QueryUnescape(fields[0])
		if err != nil {
			return nil, err
		}
		id := int64(0)
		for _, field := range fields[1:] {
			step, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return nil, err
			}
			id += step
			parts = append(parts, admin.Part{Event: id, Subscriber: subscriber})
		}
	}
	return parts, nil
}

// act does what somebody has confirmed.
func (c *Console) act(w http.ResponseWriter, r *http.Request) error {
	if err := c.origin.Check(r); err != nil {
		return &refusal{http.StatusForbidden, "This request came from another site", "Nothing was changed. If it came from this page, a proxy changes the header Host: let it pass on the original."}
	}
	if !c.cfg.Actions {
		return errReadOnly
	}
	r.Body = http.MaxBytesReader(w, r.Body, formLimit)
	if err := r.ParseForm(); err != nil {
		return &refusal{http.StatusBadRequest, "The form cannot be read", "Nothing was changed."}
	}
	form := r.PostForm
	parts, err := readParts(form["part"])
	if err != nil {
		return &refusal{http.StatusBadRequest, "The form cannot be read", "Nothing was changed."}
	}
	if id := form.Get("id"); id != "" { // a button of an event's own page
		event, err := eventID(id)
		if err != nil {
			return err
		}
		if parts, err = c.partsOf(r.Context(), event, wanted[admin.VerbRetry]); err != nil {
			return err
		}
	}
	// The action goes on if the browser leaves: half of it would be hard to understand.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTime)
	defer cancel()
	defer c.overview.forget()
	order := admin.Order{By: c.cfg.User(r), About: form.Get("about")}
	verb := admin.Verb(form.Get("do"))
	to, err := c.do(ctx, verb, parts, form, order)
	line := c.cfg.Log.Info()
	if err != nil {
		line = c.cfg.Log.Warn().Err(err)
	}
	line.Str("action", string(verb)).Str("by", order.By).Str("about", order.About).Int("events", len(parts)).
		Str("subscriber", form.Get("subscriber")).Msg("console_action")
	if err != nil {
		return err
	}
	return redirect(w, to)
}

// do does it, and returns where to go next.
func (c *Console) do(ctx context.Context, verb admin.Verb, parts []admin.Part, form url.Values, o admin.Order) (to string, err error) {
	db, subscriber := c.cfg.DB, form.Get("subscriber")
	if verb != admin.VerbPause && verb != admin.VerbResume && len(parts) == 0 {
		return "", &refusal{http.StatusBadRequest, "No event was chosen", "Nothing was changed."}
	}
	progress := func(done int, id uuid.UUID, err error) (string, error) {
		switch {
		case err != nil:
			return "", err
		case done == 0:
			return "", &refusal{http.StatusConflict, "That has changed meanwhile", "Nothing was changed."}
		case countEvents(parts) == 1:
			return eventLink(parts[0].Event), nil
		}
		return "action?id=" + id.String(), nil
	}
	switch verb {
	case admin.VerbRetry:
		done, err := admin.Retry(ctx, db, parts, o)
		if err == nil && done.Parts == 0 && done.Unclaimed > 0 {
			err = &refusal{http.StatusConflict, "Nobody subscribes to this type", "Nothing was changed. A worker that subscribes to it delivers the event when it starts."}
		}
		return progress(done.Parts, done.Action, err)
	case admin.VerbResend:
		var ids []int64
		for _, p := range parts {
			ids = append(ids, p.Event)
		}
		done, err := admin.Resend(ctx, db, ids, subscriber, o)
		return progress(done.Parts, done.Action, err)
	case admin.VerbPass:
		n, err := admin.Pass(ctx, db, parts, o)
		return progress(n, uuid.Nil, err) // of one event
	case admin.VerbDiscard:
		if n := strconv.FormatInt(countEvents(parts), 10); n != "1" && form.Get("typed") != n {
			return "", &refusal{http.StatusBadRequest, "The number is another one", "Nothing was changed. Go back, and type " + n + "."}
		}
		n, err := admin.Discard(pgsession.WithOwnCallbacks(ctx), db, parts, admin.CopyTable(admin.Discarded), o)
		return fmt.Sprintf("events?state=dead&discarded=%d", n), err
	case admin.VerbPause:
		_, err := admin.Pause(ctx, db, subscriber, o)
		return ".", unknownSubscriber(err)
	case admin.VerbResume:
		return ".", unknownSubscriber(admin.Resume(ctx, db, subscriber, o))
	}
	return "", &refusal{http.StatusBadRequest, "There is no such action", "Nothing was changed."}
}

func unknownSubscriber(err error) error {
	if unknown, ok := errors.AsType[*admin.UnknownSubscriberError](err); ok {
		return &refusal{http.StatusNotFound, "There is no such subscriber", unknown.Error()}
	}
	return err
}

// showAction answers: how far is it?
func (c *Console) showAction(w http.ResponseWriter, r *http.Request) error {
	id, err := uuid.Parse(r.URL.Query().Get("id"))
	if err != nil {
		return admin.ErrNoAction
	}
	a, err := admin.Follow(r.Context(), c.cfg.DB, id)
	if err != nil {
		return err
	}
	p := &confirmPage{frame: frame{At: "Events"}, Progress: &a, Back: ".", BackText: "Back to the overview"}
	doing, did := map[admin.Verb]string{admin.VerbRetry: "Retrying ", admin.VerbResend: "Sending again "}[a.Verb], map[admin.Verb]string{admin.VerbRetry: "Retried ", admin.VerbResend: "Sent again "}[a.Verb]
	p.Question = did + words.Events(a.Events, "event")
	if a.Left > 0 {
		p.Question, p.Every = doing+words.Events(a.Events, "event"), 1
	}
	p.Title = p.Question
	p.Lead = "Begun at " + words.Clock(a.At, p.now()) + " by " + a.By + "."
	if a.Left > 0 {
		p.Lead += " It goes on if you leave this page."
	}
	if len(a.FailedEvents) > 0 {
		p.ListTitle = "Failed again"
		for _, e := range a.FailedEvents {
			p.Samples = append(p.Samples, sampleOf(e))
		}
		if more := a.Failed - int64(len(p.Samples)); more > 0 {
			p.More = words.Count(more) + " more"
		}
	}
	return c.render(w, "confirm", http.StatusOK, p)
}
