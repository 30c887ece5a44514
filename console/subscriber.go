package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// subscriberPage shows one subscriber's lag, failures, event types and replicas.
type subscriberPage struct {
	layout
	Status      *status.SubscriberStatus
	Icon, State string
	Notice      string
	Warning     string // a problem of the whole outbox
	MayControl  bool   // whether to offer pause and replay
	Problems    []problemView
	Backlog     []tile
	Vitals      []vital
	ChartStart  string // the time at the left edge of the charts
	Failures    []failureTable
	Subscribed  []string // the subscribed event types and patterns
	Replicas    []status.Replica
}

func subscriberLink(name string) string { return "subscriber?name=" + url.QueryEscape(name) }

func (c *Console) showSubscriber(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	o, s, err := c.findSubscriber(r.Context(), v.Get("name"))
	if err != nil {
		return err
	}
	group := o.Groups[slices.IndexFunc(o.Groups, func(g status.Group) bool { return g.Name == s.Group })]
	summary := viewSubscriber(*s, o)
	state, _ := subscriberState(s, o.At)
	p := &subscriberPage{
		layout:     layout{Title: s.Name, Section: "Overview", RefreshSeconds: 5, Now: o.At},
		Status:     s,
		Icon:       summary.Icon,
		State:      state,
		MayControl: c.cfg.Actions && !group.OwnPoller,
		Backlog:    subscriberBacklog(s, o.At),
		Vitals:     subscriberVitals(summary),
		Replicas:   replicasServing(group, s.Name),
		ChartStart: words.Minute(o.Rates.Since),
	}
	if replayed, err := strconv.ParseInt(v.Get("replayed"), 10, 64); err == nil {
		p.Notice = "Queued " + words.Quantity(replayed, "event") + " for the replay. The lag shows what is left."
	}

	// Show the health of the whole outbox if the problems on this page may not explain it.
	if o.Verdict == status.Bad || o.Standby || o.Verdict == status.Warn && len(o.Problems) == 0 {
		p.Warning = o.Headline + ". " + o.Summary
	}
	for _, problem := range o.Problems {
		if problem.Kind == status.ProblemWithdrawn { // It counts those of all subscribers.
			problem.Title = states.Number{N: s.Withdrawn, AtLeast: s.DeadNumber().AtLeast}.Of("withdrawn event")
			problem.Filter.Subscriber = s.Name
		}
		if concerns(problem, s) {
			p.Problems = append(p.Problems, viewProblem(problem))
		}
	}

	p.Subscribed, err = inspect.SubscribedTypes(r.Context(), c.cfg.DB, s.Name)
	if err != nil {
		return explainUnknownSubscriber(err)
	}
	p.Failures, err = c.failureTables(r.Context(), s)
	if err != nil {
		return err
	}
	return c.render(w, "subscriber", http.StatusOK, p)
}

// concerns reports whether p affects the subscriber, its group, or the whole database.
func concerns(p status.Problem, s *status.SubscriberStatus) bool {
	if p.Subscriber != "" {
		return p.Subscriber == s.Name
	}
	switch p.Kind {
	case status.ProblemFailing, status.ProblemDead:
		return false // These sum up several subscribers. The page lists its own failures.
	case status.ProblemWithdrawn:
		return s.Withdrawn > 0
	case status.ProblemDown, status.ProblemDiffering, status.ProblemStuck, status.ProblemAwaited,
		status.ProblemMarks, status.ProblemWorker, status.ProblemDegraded:
		return p.Group == s.Group // An empty name means the unnamed group here.
	}
	return p.Group == "" || p.Group == s.Group
}

// replicasServing returns the workers of g that run the subscriber, including standbys.
func replicasServing(g status.Group, subscriber string) []status.Replica {
	localName := groups.Local(g.Name, subscriber)
	return slices.DeleteFunc(g.Replicas(), func(r status.Replica) bool { return !slices.Contains(r.Subscribers, localName) })
}

func subscriberBacklog(s *status.SubscriberStatus, now time.Time) []tile {
	lag := countTile("Lag", s.Name, states.Unpublished, s.Lacks, "events, excluding dead letters")
	lag.State = states.Pending
	age := tile{Name: "Oldest", State: lag.State, Href: lag.Href + "&order=oldest", Count: "none", None: true}
	if s.BehindSince != nil {
		age.Count = words.Duration(now.Sub(*s.BehindSince))
		age.Note = "from " + words.Clock(*s.BehindSince, now)
		age.None = false
	}
	return []tile{
		lag,
		age,
		countTile("Retrying", s.Name, states.Retrying, s.Failures(states.Retrying), "retried automatically"),
		countTile("Dead", s.Name, states.Dead, lessWithdrawn(s.Failures(states.Dead), s.Withdrawn), "to retry or discard"),
	}
}

func subscriberVitals(s subscriberRow) []vital {
	var successes status.Series
	for i := range successes {
		successes[i] = max(0, s.Calls.All[i]-s.Calls.Failed[i])
	}
	delivered := rateVital("Delivered", "events", &successes)
	if s.Took95 > 0 {
		delivered.Detail = "handler P95 " + s.Took
	}
	failed := rateVital("Failed", "calls", &s.Calls.Failed)
	failed.Tone = s.Tone
	if s.Tone == "bad" {
		failed.Detail = fmt.Sprintf("%.0f %% of the calls", max(1, 100*s.Calls.Failed.Now()/s.Calls.All.Now()))
	}
	return []vital{delivered, failed}
}

// deliveriesLink returns the URL that lists the events in the given state for a subscriber. An
// empty subscriber means any subscriber.
func deliveriesLink(subscriber string, state states.State) string {
	return "events?" + filterParams(inspect.Filter{State: state, Subscriber: subscriber}).Encode()
}

// findSubscriber returns a recent overview, and a subscriber's entry in it.
func (c *Console) findSubscriber(ctx context.Context, name string) (*status.Overview, *status.SubscriberStatus, error) {
	// On a miss, bypass the cache: the subscriber may have registered only just now.
	for _, maxAge := range []time.Duration{shortMaxAge, 0} {
		o, err := c.overview.get(ctx, c.cfg.DB, maxAge)
		if err != nil {
			return nil, nil, err
		}
		for i := range o.Subscribers {
			if o.Subscribers[i].Name == name {
				return o, &o.Subscribers[i], nil
			}
		}
	}
	return nil, nil, &pageError{
		status: http.StatusNotFound,
		title:  "There is no such subscriber",
		text:   "It may have been renamed or removed. The overview lists all subscribers.",
	}
}
