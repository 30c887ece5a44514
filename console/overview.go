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

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// overviewPage shows whether the outbox is healthy, and suggests a remedy for each problem.
type overviewPage struct {
	layout
	Verdict     status.Verdict
	Headline    string
	Summary     string
	Command     string // a CLI command that gets a new user started
	CommandNote string
	Problems    []problemView
	Backlog     []tile
	Scheduled   status.Scheduled
	Vitals      []vital
	ChartStart  string     // the time at the left edge of the charts
	Groups      []groupRow // empty if there is only the unnamed group
	Subscribers []subscriberRow
	Facts       []fact
	Replicas    []status.Replica
	Unchecked   string // a note on the problems that this page cannot detect
}

// problemView is an [status.Problem] with its icon and buttons.
type problemView struct {
	status.Problem
	Icon    string
	Buttons []button
	Hint    string
}

// button is a link or a submit button.
type button struct {
	Text   string
	Href   string
	Writes bool // whether it starts an action, and so is hidden in a read-only console
}

// tile shows one backlog figure, such as the number of events in a state.
type tile struct {
	Name, Href, Count, Note string
	State                   states.State
	None                    bool // whether the count is zero
}

// countTile returns the tile for a subscriber's n events in a state. An empty subscriber means any.
func countTile(name, subscriber string, state states.State, n states.Number, note string) tile {
	t := tile{
		Name:  name,
		State: state,
		Href:  deliveriesLink(subscriber, state),
		Count: n.String(),
		None:  n == states.Number{},
	}
	if !t.None {
		t.Note = note
	}
	return t
}

// vital is a key metric: its current value, and a chart of the last hour.
type vital struct {
	Name, Value, Unit string
	Detail            string // a secondary figure, such as a percentile
	Tone              string // the CSS class: "warn", "bad" or empty
	Chart             template.HTML
}

// groupRow is one row in the table of groups.
type groupRow struct {
	status.Group
	Icon, Note, Oldest, Holds string
}

// subscriberRow is one row in the table of subscribers.
type subscriberRow struct {
	status.SubscriberStatus
	Icon, Note string
	Chart      template.HTML
	Rate       string // handler calls per minute
	Failed     string // failed calls per minute
	Tone       string // see [failureTone]
	Took       string // the 95th percentile of the handler's duration
}

// fact is a labelled value in the "Workers" section.
type fact struct{ Name, Value, Note, Tone string }

func (c *Console) showOverview(w http.ResponseWriter, r *http.Request) error {
	o, err := c.overview.get(r.Context(), c.cfg.DB, shortMaxAge)
	if err != nil {
		return err
	}

	p := &overviewPage{
		layout:     layout{Title: o.Headline, Section: "Overview", RefreshSeconds: 5, Now: o.At},
		Verdict:    o.Verdict,
		Headline:   o.Headline,
		Summary:    o.Summary,
		ChartStart: words.Minute(o.Rates.Since),
	}
	switch {
	case o.Headline == "Nobody delivers" && o.Workers.BlockedBy == nil && len(o.Groups) == 0:
		// No worker has ever run.
		p.Command = "outbox run --group relay --sink https://example.com/events"
		p.CommandNote = "Use the URL of your receiver, or start your service, if it has the worker."
	case o.Headline == "Ready for the first event":
		p.Command = `outbox publish --type OrderPlaced --aggregate-type order --aggregate-id 018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 --data '{"total": 4200}'`
		p.CommandNote = "Use a type that has a subscriber. Any other event becomes a dead letter."
	}
	for _, q := range o.Problems {
		p.Problems = append(p.Problems, viewProblem(q))
	}
	p.Scheduled = o.Scheduled

	isUnused := o.Rates.LastAt.IsZero() && o.Pending+o.Held+o.Retrying+o.Dead == 0
	if !isUnused {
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
		p.Replicas = append(p.Replicas, g.Replicas()...)
	}
	p.Unchecked = strings.ReplaceAll(status.Unchecked, "outbox doctor", "`outbox doctor`")
	return c.render(w, "overview", http.StatusOK, p)
}

var problemIcons = map[status.ProblemKind]string{
	status.ProblemAway:         "bad",
	status.ProblemFailing:      "retrying",
	status.ProblemDead:         "dead",
	status.ProblemPaused:       "paused",
	status.ProblemSlow:         "pending",
	status.ProblemThrottled:    "warn",
	status.ProblemDown:         "bad",
	status.ProblemStuck:        "bad",
	status.ProblemDiffering:    "warn",
	status.ProblemMissing:      "warn",
	status.ProblemStopping:     "pending",
	status.ProblemStarting:     "pending",
	status.ProblemOverdue:      "warn",
	status.ProblemAwaited:      "warn",
	status.ProblemMarks:        "bad",
	status.ProblemWorker:       "bad",
	status.ProblemDegraded:     "warn",
	status.ProblemLocked:       "bad",
	status.ProblemReadOnly:     "bad",
	status.ProblemConnections:  "warn",
	status.ProblemInvalidIndex: "warn",
	status.ProblemHold:         "paused",
	status.ProblemWithdrawn:    "withdrawn",
	status.ProblemReplaying:    "pending",
}

func viewProblem(q status.Problem) problemView {
	p := problemView{Problem: q, Icon: problemIcons[q.Kind]}
	list := "events?" + filterParams(q.Filter).Encode()
	if q.Event != 0 {
		p.Buttons = append(p.Buttons, button{Text: "View event", Href: eventLink(q.Event)})
	} else if q.Filter != (inspect.Filter{}) {
		p.Buttons = append(p.Buttons, button{Text: "View events", Href: list})
	}
	switch {
	case q.Kind == status.ProblemOverdue:
		p.Buttons = append(p.Buttons, button{Text: "View events", Href: "scheduled?overdue"})
	case q.Kind == status.ProblemPaused:
		p.Buttons = append(p.Buttons, button{
			Text:   "Resume…",
			Href:   "confirm?do=resume&subscriber=" + url.QueryEscape(q.Subscriber),
			Writes: true,
		})
	case q.Kind == status.ProblemFailing && q.Event == 0 && q.Exact && !q.Uncounted:
		text := "Retry " + words.AtMost(q.Events, status.ProblemsAtMost) + " events…"
		p.Buttons = append(p.Buttons, filterButton(text, inspect.VerbRetry, q.Filter))
		p.Hint = "Retry once the cause is fixed."
	case q.Kind == status.ProblemFailing && q.Holds > 0:
		p.Icon = "held"
	}
	return p
}

func eventLink(id int64) string { return fmt.Sprintf("event?id=%d", id) }

// countOf returns the number of deliveries that the list of a state has.
func countOf(o *status.Overview, state states.State) states.Number {
	if state == states.Dead {
		return lessWithdrawn(o.Number(state), o.Withdrawn)
	}
	return o.Number(state)
}

func backlogOf(o *status.Overview) []tile {
	newTile := func(state states.State, note string) tile {
		n := countOf(o, state)
		if n.N == 0 {
			note = ""
		}
		return countTile(stateLabel(state), "", state, n, note)
	}

	next := "retried automatically"
	if o.NextRetry != nil {
		next = "next retry is due"
		if in := o.NextRetry.Sub(o.At); in > 0 {
			next = "next retry in " + words.Duration(in)
		}
	}
	pending := "queued or running"
	anyGroupDown := slices.ContainsFunc(o.Groups, func(g status.Group) bool { return len(g.Owners) == 0 })
	if o.OldestAt != nil && (len(o.Workers.Owners) == 0 || anyGroupDown) {
		pending = "oldest from " + words.Clock(*o.OldestAt, o.At)
	}
	return []tile{
		newTile(states.Pending, pending),
		newTile(states.Held, "behind a retrying event"),
		newTile(states.Retrying, next),
		newTile(states.Dead, "to retry or discard"),
	}
}

// perMinute formats a rate as a whole number. It never rounds a positive rate down to 0.
func perMinute(v float64) string {
	if v > 0 && v < 1 {
		return "< 1"
	}
	return words.Count(int64(math.Round(v)))
}

func vitalsOf(o *status.Overview) []vital {
	published := rateVital("Published", "events", &o.Rates.Published)
	failed := rateVital("Failed", "calls", &o.Rates.Failed)
	failed.Tone = failureTone(o.Rates.Failed.Now(), slices.ContainsFunc(o.Subscribers, hasOutage))
	return []vital{lagVital(o), published, latencyVital(o), failed}
}

// fewFailures is the most failed calls in a minute that are shown without an alarm.
const fewFailures = 2

// failureTone returns the CSS class for the failed calls of the last minute.
func failureTone(failed float64, outage bool) string {
	switch {
	case failed == 0:
		return ""
	case failed > fewFailures || outage:
		return "bad"
	}
	return "warn"
}

func hasOutage(s status.SubscriberStatus) bool { return s.FailsSince != nil || s.AwaySince != nil }

// rateVital shows a rate per minute, labelled like a column of `outbox status`. counted says what
// the series counts, such as "events".
func rateVital(name, counted string, series *status.Series) vital {
	now := perMinute(series.Now())
	label := name + " " + counted + " in the last hour: now " + now + " per minute"
	return vital{Name: name + "/min", Value: now, Chart: chart(label, chartSeries{"a", true, series})}
}

// lagVital shows the age of the oldest undelivered event.
func lagVital(o *status.Overview) vital {
	v := vital{Name: "Oldest undelivered", Value: "none"}
	if o.OldestAt != nil {
		age := max(0, o.At.Sub(*o.OldestAt))
		v.Value, v.Unit, _ = strings.Cut(words.Duration(age), " ")
		if age > time.Minute {
			v.Tone = "warn"
		}
		if o.Verdict == status.Bad {
			v.Tone = "bad"
		}
	}
	history := oldestEventAges(o)
	label := "Age of the oldest undelivered event in the last hour: now " + v.Value + " " + v.Unit
	v.Chart = chart(label, chartSeries{"a", true, &history})
	return v
}

// latencyVital shows the median and the 99th percentile of the time from commit to handler.
func latencyVital(o *status.Overview) vital {
	v := vital{Name: "Wait time p50", Value: "–"}
	if median := o.Rates.Age50.Now(); median > 0 {
		v.Value, v.Unit, _ = strings.Cut(words.Duration(seconds(median)), " ")
		v.Detail = "p99 " + words.Duration(seconds(o.Rates.Age99.Now()))
	}
	label := "Time from the commit to the handler, in the last hour: the median is now " + v.Value + " " + v.Unit
	v.Chart = chart(label, chartSeries{"soft", false, &o.Rates.Age99}, chartSeries{"a", true, &o.Rates.Age50})
	return v
}

// oldestEventAges takes the event that is currently the oldest undelivered one, and returns its age
// in seconds at the end of each minute of the last hour.
func oldestEventAges(o *status.Overview) (s status.Series) {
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

var verdictIcons = map[status.Verdict]string{status.Well: "ok", status.Warn: "warn", status.Bad: "bad"}

func viewGroup(g status.Group, now time.Time) groupRow {
	state, verdict := g.State()
	v := groupRow{
		Group:  g,
		Icon:   verdictIcons[verdict],
		Note:   stateWording.Replace(state),
		Oldest: "–",
		Holds:  cmp.Or(strings.Join(g.HoldsBack(), ", "), "nothing"),
	}
	for _, s := range g.Subscribers {
		v.Dead = lessWithdrawn(v.Dead, s.Withdrawn)
	}
	if g.OldestAt != nil {
		v.Oldest = words.Duration(now.Sub(*g.OldestAt))
	}
	return v
}

// stateWording rewords the health of a group or subscriber. Package status keeps its own wording,
// because scripts match it in the JSON output of commands.
var stateWording = strings.NewReplacer("fails since", "failing since", "fails ", "retrying ", "a worker fails", "a worker is failing")

func subscriberState(s *status.SubscriberStatus, now time.Time) (string, status.Verdict) {
	state, verdict := s.State(now)
	return stateWording.Replace(state), verdict
}

func viewSubscriber(s status.SubscriberStatus, o *status.Overview) subscriberRow {
	v := subscriberRow{SubscriberStatus: s, Rate: perMinute(s.Calls.All.Now()), Took: "–"}
	if s.Took95 > 0 {
		v.Took = words.Duration(s.Took95)
	}
	failed := s.Calls.Failed.Now()
	v.Tone = failureTone(failed, hasOutage(s))
	v.Failed = perMinute(failed)

	state, verdict := subscriberState(&s, o.At)
	v.Icon = verdictIcons[verdict]
	switch {
	case s.PausedAt != nil:
		v.Icon = "paused"
		v.Note = state
	case state != "ok":
		v.Note = state
	case len(s.Types) > 0:
		v.Note = words.Quantity(int64(len(s.Types)), "event type")
	}

	label := fmt.Sprintf("%s: %s calls per minute, of which %s failed", s.Name, v.Rate, v.Failed)
	v.Chart = chart(label, chartSeries{"soft", false, &s.Calls.All}, chartSeries{"bad", false, &s.Calls.Failed})
	return v
}

func factsOf(o *status.Overview) []fact {
	delivering := fact{Name: "Active", Value: words.Count(int64(len(o.Workers.Owners)))}
	standbys := fact{Name: "Standby", Value: words.Count(o.Workers.Standbys)}
	switch {
	case o.Standby:
		delivering.Value = "unknown"
		standbys.Value = "unknown"
	case o.Verdict == status.Bad:
		delivering.Value = "none"
		delivering.Tone = "bad"
	}

	notify := fact{Name: "Notifications", Value: "on"}
	switch o.Notify {
	case "off":
		notify.Value = "off"
		notify.Note = "events are found by polling"
	case "missing":
		notify.Value = "missing"
		notify.Note = "run `outbox migrate up`"
		notify.Tone = "bad"
	}

	last := fact{Name: "Last activity", Value: "–"}
	if at := o.Rates.LastAt; !at.IsZero() {
		last.Value = words.Minute(at)
	}
	return []fact{delivering, standbys, notify, last}
}
