package console

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// overviewPage answers: is it healthy, and if not, what do I do?
type overviewPage struct {
	frame
	Verdict     admin.Verdict
	Headline    string
	Summary     string
	Command     string // to be typed in a terminal
	Wrong       []problem
	Backlog     []tile
	Scheduled   admin.Scheduled
	Vitals      []vital
	From        string  // when the charts begin
	Groups      []group // none if there is only the unnamed one
	Subscribers []subscriber
	Facts       []fact
	Replicas    []replica
	Unchecked   string
}

// problem is what is wrong, what it holds up, and what to do.
type problem struct {
	admin.Problem
	Icon string
	Do   []button
	Hint string
}

// button leads somewhere, or does something at once.
type button struct {
	Text   string
	Href   string
	Writes bool
}

// tile is the number of events in a state.
type tile struct {
	Name, State, Href, Count, Note string
	None                           bool
}

// vital is a number with its last hour.
type vital struct {
	Name, Value, Unit, Also, Tone string
	Chart                         template.HTML
}

type group struct {
	admin.Group
	Icon, Note, Oldest, Holds string
}

type subscriber struct {
	admin.SubscriberStatus
	Icon, Note   string
	Chart        template.HTML
	Rate, Failed string
	Bad          bool
	Took         string
}

type fact struct{ Name, Value, Note, Tone string }

func (c *Console) showOverview(w http.ResponseWriter, r *http.Request) error {
	o, err := c.overview.get(r.Context(), c.cfg.DB, fresh)
	if err != nil {
		return err
	}
	p := &overviewPage{frame: frame{Title: o.Headline, At: "Overview", Every: 5, Now: o.At}, Verdict: o.Verdict, Headline: o.Headline, Summary: o.Summary, From: o.Rates.Since.Format("15:04")}
	fresh := o.Rates.LastAt.IsZero() && o.Pending+o.Held+o.Retrying+o.Dead == 0
	switch {
	case o.Verdict == admin.Bad && o.Workers.BlockedBy == nil && len(o.Groups) == 0: // no program has run yet
		p.Command = "outbox run --sink https://example.com/events"
	case o.Headline == "Ready for the first event":
		p.Command = `outbox publish --type OrderPlaced --aggregate-type order --aggregate-id 018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 --data '{"total": 4200}'`
	}
	for _, q := range o.Problems {
		p.Wrong = append(p.Wrong, viewProblem(q))
	}
	p.Scheduled = o.Scheduled
	if !fresh {
		p.Backlog = backlogOf(o)
		p.Vitals = vitalsOf(o)
		for _, s := range o.Subscribers {
			p.Subscribers = append(p.Subscribers, viewSubscriber(s, o))
		}
	}
	if o.Grouped() {
		for _, g := range o.Groups {
			p.Groups = append(p.Groups, viewGroup(g, o.At))
		}
	}
	p.Facts = factsOf(o)
	for _, g := range o.Groups {
		p.Replicas = append(p.Replicas, replicasOf(g)...)
	}
	p.Unchecked = admin.Unchecked
	return c.render(w, "overview", http.StatusOK, p)
}

func viewProblem(q admin.Problem) problem {
	p := problem{Problem: q, Icon: map[admin.ProblemKind]string{
		admin.ProblemAway: "bad", admin.ProblemFailing: "retrying", admin.ProblemDead: "dead", admin.ProblemPaused: "paused", admin.ProblemSlow: "pending",
		admin.ProblemDown: "bad", admin.ProblemStuck: "bad", admin.ProblemDiffering: "warn", admin.ProblemMissing: "warn", admin.ProblemStarting: "pending",
		admin.ProblemOverdue: "warn", admin.ProblemAwaited: "warn",
		admin.ProblemMarks: "bad", admin.ProblemWorker: "bad", admin.ProblemDegraded: "warn",
		admin.ProblemLocked: "bad", admin.ProblemReadOnly: "bad", admin.ProblemConnections: "warn", admin.ProblemInvalidIndex: "warn",
	}[q.Kind]}
	list := "events?" + query(q.Filter).Encode()
	if q.Event != 0 {
		p.Do = append(p.Do, button{Text: "Show it", Href: eventLink(q.Event)})
	} else if q.Filter != (admin.Filter{}) {
		p.Do = append(p.Do, button{Text: "Show them", Href: list})
	}
	switch {
	case q.Kind == admin.ProblemOverdue:
		p.Do = append(p.Do, button{Text: "Show them", Href: "scheduled?overdue"})
	case q.Kind == admin.ProblemPaused:
		p.Do = append(p.Do, button{"Resume…", "confirm?do=resume&subscriber=" + url.QueryEscape(q.Subscriber), true})
	case q.Kind == admin.ProblemFailing && q.Event == 0 && q.Exact && !q.Uncounted:
		v := query(q.Filter)
		v.Set("do", "retry")
		p.Do = append(p.Do, button{"Retry " + words.AtMost(q.Events, admin.ProblemsAtMost) + " events…", "confirm?" + v.Encode(), true})
		p.Hint = "Retry once the cause is fixed."
	case q.Kind == admin.ProblemFailing && q.Holds > 0:
		p.Icon = "held"
	}
	return p
}

func eventLink(id int64) string { return fmt.Sprintf("event?id=%d", id) }

func backlogOf(o *admin.Overview) []tile {
	of := func(name string, state admin.State, note string) tile {
		n := o.Number(state)
		if n.N == 0 {
			note = ""
		}
		return tile{Name: name, State: string(state), Href: "events?state=" + string(state), Count: n.String(), Note: note, None: n == admin.Number{}}
	}
	next := "tried again by themselves"
	if o.NextRetry != nil {
		next = "the next is due"
		if in := o.NextRetry.Sub(o.At); in > 0 {
			next = "the next in " + words.Duration(in)
		}
	}
	pending := "on their way"
	if o.OldestAt != nil && (len(o.Workers.Owners) == 0 || slices.ContainsFunc(o.Groups, func(g admin.Group) bool { return len(g.Owners) == 0 })) {
		pending = "the oldest is from " + words.Clock(*o.OldestAt, o.At)
	}
	return []tile{
		of("Pending", admin.Pending, pending), of("Held up", admin.Held, "wait for an earlier one"),
		of("Retrying", admin.Retrying, next), of("Dead", admin.Dead, "wait for a decision"),
	}
}

// perMinute writes a rate.
func perMinute(v float64) string {
	if v > 0 && v < 1 {
		return "< 1"
	}
	return words.Count(int64(math.Round(v)))
}

func vitalsOf(o *admin.Overview) []vital {
	r := o.Rates
	oldest := ages(o)
	tone := ""
	value := "none"
	unit := ""
	if o.OldestAt != nil {
		age := max(0, o.At.Sub(*o.OldestAt))
		value, unit, _ = strings.Cut(words.Duration(age), " ")
		if age > time.Minute {
			tone = "warn"
		}
		if o.Verdict == admin.Bad {
			tone = "bad"
		}
	}
	age := "–"
	ageUnit := ""
	also := ""
	if now := r.Age50.Now(); now > 0 {
		age, ageUnit, _ = strings.Cut(words.Duration(seconds(now)), " ")
		also = "p99 " + words.Duration(seconds(r.Age99.Now()))
	}
	failing := ""
	if r.Failed.Now() > 0 {
		failing = "bad"
	}
	return []vital{
		{"Oldest not delivered", value, unit, "", tone, chart("Age of the oldest event that is not delivered, in the last hour: now "+value+" "+unit, line{"a", true, &oldest})},
		{"Published", perMinute(r.Published.Now()), "a minute", "", "", chart("Events published a minute, in the last hour: now "+perMinute(r.Published.Now()), line{"a", true, &r.Published})},
		{"Commit to handler", age, ageUnit, also, "", chart("Time from the commit to the handler, in the last hour: now half within "+age+" "+ageUnit, line{"soft", false, &r.Age99}, line{"a", true, &r.Age50})},
		{"Failed attempts", perMinute(r.Failed.Now()), "a minute", "", failing, chart("Failed attempts a minute, in the last hour: now "+perMinute(r.Failed.Now()), line{"a", true, &r.Failed})},
	}
}

// ages returns how old the event that is the oldest now was in each minute.
func ages(o *admin.Overview) (s admin.Series) {
	if o.OldestAt == nil {
		return s
	}
	for i := range s {
		end := o.Rates.Since.Add(time.Duration(i+1) * time.Minute)
		if end.After(o.At) {
			end = o.At
		}
		s[i] = max(0, end.Sub(*o.OldestAt).Seconds())
	}
	return s
}

func seconds(v float64) time.Duration { return time.Duration(v * float64(time.Second)) }

var verdictIcons = map[admin.Verdict]string{admin.Well: "ok", admin.Warn: "warn", admin.Bad: "bad"}

func viewGroup(g admin.Group, now time.Time) group {
	state, verdict := g.State()
	v := group{Group: g, Icon: verdictIcons[verdict], Note: state, Oldest: "–", Holds: cmp.Or(strings.Join(g.HoldsBack(), ", "), "nothing")}
	if g.OldestAt != nil {
		v.Oldest = words.Duration(now.Sub(*g.OldestAt))
	}
	return v
}

func viewSubscriber(s admin.SubscriberStatus, o *admin.Overview) subscriber {
	v := subscriber{SubscriberStatus: s, Rate: perMinute(s.Calls.All.Now()), Failed: "0 %", Took: "–"}
	if s.Took95 > 0 {
		v.Took = words.Duration(s.Took95)
	}
	all := s.Calls.All.Now()
	failed := s.Calls.Failed.Now()
	if failed > 0 {
		v.Failed = fmt.Sprintf("%.0f %%", max(1, 100*failed/all))
		v.Bad = true
	}
	state, verdict := s.State(o.At)
	v.Icon = verdictIcons[verdict]
	switch {
	case s.PausedAt != nil:
		v.Icon = "paused"
		v.Note = state
	case verdict != admin.Well:
		v.Note = state
	case len(s.Types) > 0:
		v.Note = words.Events(int64(len(s.Types)), "type")
	}
	v.Chart = chart(fmt.Sprintf("%s: %s attempts a minute, %s failed", s.Name, v.Rate, v.Failed), line{"soft", false, &s.Calls.All}, line{"bad", false, &s.Calls.Failed})
	return v
}

func factsOf(o *admin.Overview) []fact {
	delivering := fact{Name: "Delivering", Value: words.Events(int64(len(o.Workers.Owners)), "worker")}
	standing := fact{Name: "Standing by", Value: words.Count(o.Workers.Standbys)}
	switch {
	case o.Standby:
		delivering.Value = "unknown"
		standing.Value = "unknown"
	case o.Verdict == admin.Bad || len(o.Workers.Owners) == 0:
		delivering.Value = "nobody"
		delivering.Tone = "bad"
	}
	notify := map[string]fact{
		"off": {Value: "off", Note: "events are found by polling"}, "missing": {Value: "missing", Note: "run outbox migrate up", Tone: "bad"},
	}[o.Notify]
	notify.Name = "Notifications"
	if notify.Value == "" {
		notify.Value = "on"
	}
	last := fact{Name: "Last event handled", Value: "–"}
	if at := o.Rates.LastAt; !at.IsZero() {
		last.Value = at.Format("15:04")
	}
	return []fact{delivering, standing, notify, last}
}
