package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// subscriberPage answers: does this subscriber keep up, and if not, why?
type subscriberPage struct {
	frame
	Status      *admin.SubscriberStatus
	Icon, State string
	Notice      string
	Warning     string // about the whole outbox
	MayControl  bool   // pause and replay are offered
	Wrong       []problem
	Backlog     []tile
	Vitals      []vital
	From        string // when the charts begin
	Failures    []failureTable
	Subscribed  []string // types and patterns
	Replicas    []replica
}

func subscriberLink(name string) string { return "subscriber?name=" + url.QueryEscape(name) }

func (c *Console) showSubscriber(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	o, s, err := c.findSubscriber(r.Context(), v.Get("name"))
	if err != nil {
		return err
	}
	group := o.Groups[slices.IndexFunc(o.Groups, func(g admin.Group) bool { return g.Name == s.Group })]
	summary := viewSubscriber(*s, o)
	state, _ := s.State(o.At)
	p := &subscriberPage{
		frame:      frame{Title: s.Name, At: "Overview", Every: 5, Now: o.At},
		Status:     s,
		Icon:       summary.Icon,
		State:      state,
		MayControl: c.cfg.Actions && !group.OwnPoller,
		Backlog:    subscriberBacklog(s, o.At),
		Vitals:     subscriberVitals(summary),
		Replicas:   replicasServing(group, s.Name),
		From:       o.Rates.Since.Format("15:04"),
	}
	if replayed, err := strconv.ParseInt(v.Get("replayed"), 10, 64); err == nil {
		p.Notice = "Queued " + words.Events(replayed, "event") + " for the replay. The lag shows what is left."
	}
	// The cause of these verdicts is not always among the problems.
	if o.Verdict == admin.Bad || o.Standby || o.Verdict == admin.Warn && len(o.Problems) == 0 {
		p.Warning = o.Headline + ". " + o.Summary
	}
	for _, problem := range o.Problems {
		if concerns(problem, s) {
			p.Wrong = append(p.Wrong, viewProblem(problem))
		}
	}
	p.Subscribed, err = admin.SubscribedTypes(r.Context(), c.cfg.DB, s.Name)
	if err != nil {
		return unknownSubscriber(err)
	}
	p.Failures, err = c.failureTables(r.Context(), s)
	if err != nil {
		return err
	}
	return c.render(w, "subscriber", http.StatusOK, p)
}

// concerns reports whether a problem is that of a subscriber, of its group, or of the database.
func concerns(p admin.Problem, s *admin.SubscriberStatus) bool {
	if p.Subscriber != "" {
		return p.Subscriber == s.Name
	}
	switch p.Kind {
	case admin.ProblemFailing, admin.ProblemDead:
		return false // These sum up several subscribers. The page lists its own failures.
	case admin.ProblemDown, admin.ProblemDiffering, admin.ProblemStuck, admin.ProblemAwaited,
		admin.ProblemMarks, admin.ProblemWorker, admin.ProblemDegraded:
		return p.Group == s.Group // An empty name means the unnamed group here.
	}
	return p.Group == "" || p.Group == s.Group
}

// replicasServing returns the workers of a group that have a subscriber, standbys included.
func replicasServing(g admin.Group, subscriber string) []replica {
	localName := subscriber
	if g.Name != "" {
		localName = strings.TrimPrefix(subscriber, g.Name+"/")
	}
	return slices.DeleteFunc(replicasOf(g), func(r replica) bool { return !slices.Contains(r.Subscribers, localName) })
}

func subscriberBacklog(s *admin.SubscriberStatus, now time.Time) []tile {
	count := func(name string, state admin.State, n admin.Number, note string) tile {
		t := tile{Name: name, State: string(state), Href: deliveriesLink(s.Name, state), Count: n.String(), None: n == admin.Number{}}
		if !t.None {
			t.Note = note
		}
		return t
	}
	lag := count("Lag in events", admin.Unpublished, s.Lacks, "without dead letters")
	lag.State = string(admin.Pending)
	age := tile{Name: "Lag in seconds", State: lag.State, Href: lag.Href + "&order=oldest", Count: "0", None: true}
	if s.BehindSince != nil {
		age.Count = words.Count(int64(max(0, now.Sub(*s.BehindSince)) / time.Second))
		age.Note = "the oldest is from " + words.Clock(*s.BehindSince, now)
		age.None = false
	}
	return []tile{
		lag,
		age,
		count("Retrying", admin.Retrying, s.Failures(admin.Retrying), "tried again by themselves"),
		count("Dead", admin.Dead, s.Failures(admin.Dead), "wait for a decision"),
	}
}

func subscriberVitals(s subscriber) []vital {
	rate := func(name string, series *admin.Series) vital {
		now := perMinute(series.Now())
		label := name + " a minute, in the last hour: now " + now
		return vital{Name: name, Value: now, Unit: "a minute", Chart: chart(label, line{"a", true, series})}
	}
	var successes admin.Series
	for i := range successes {
		successes[i] = max(0, s.Calls.All[i]-s.Calls.Failed[i])
	}
	delivered := rate("Delivered", &successes)
	if s.Took95 > 0 {
		delivered.Also = "handler p95 " + s.Took
	}
	failed := rate("Failed attempts", &s.Calls.Failed)
	if s.Bad {
		failed.Tone = "bad"
		failed.Also = s.Failed + " of all"
	}
	return []vital{delivered, failed}
}

// deliveriesLink leads to the events that are in a state for a subscriber, or for any if it is
// empty.
func deliveriesLink(subscriber string, state admin.State) string {
	return "events?" + query(admin.Filter{State: state, Subscriber: subscriber}).Encode()
}

// findSubscriber returns a recent overview, and a subscriber's entry in it.
func (c *Console) findSubscriber(ctx context.Context, name string) (*admin.Overview, *admin.SubscriberStatus, error) {
	for _, maxAge := range []time.Duration{fresh, 0} { // The subscriber may be newer than the cache.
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
	return nil, nil, &refusal{http.StatusNotFound, "There is no such subscriber", "It may have been renamed or removed. The overview lists all subscribers."}
}
