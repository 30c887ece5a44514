package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/pgnames"
	"github.com/outbox/outbox/internal/words"
)

// stoppages are the problems in which no event has failed, and yet somebody gets none.
func (o *Overview) stoppages(f *facts) (problems []Problem) {
	if o.Standby {
		return nil
	}
	for i := range o.Groups {
		g := &o.Groups[i]
		if len(g.Owners) == 0 && o.Grouped() {
			problems = append(problems, o.down(g))
		}
		problems = append(problems, g.workerProblems()...)
	}
	for i := range o.Subscribers {
		switch s := &o.Subscribers[i]; {
		case s.Missing:
			problems = append(problems, o.missing(s, f))
		case s.Started != nil:
			problems = append(problems, f.problemOf(s, ProblemStarting, "is starting",
				"Its worker has searched "+percent(*s.Started)+" of the table for its events. Delivery begins after that.", Remedy{"To follow it", "outbox status --watch"}))
		case s.late != nil:
			problems = append(problems, o.lateness(s, f))
		}
	}
	if age := f.unstamped.overdue.age(o.At); age > slowAfter && len(problems) == 0 && len(o.Workers.Owners) > 0 {
		problems = append(problems, Problem{
			Kind: ProblemSlow, Events: f.unstamped.lacked, Title: f.unstamped.lacks().Of("event") + " not marked as published", Filter: Filter{State: Pending},
			Text: "No subscriber lacks them, and the oldest has waited for " + words.Duration(age) + ". See “Cannot mark” in the runbook.",
		})
	}
	return problems
}

// runCommand returns the command that starts a worker of a group.
func runCommand(group, sink string) string {
	if group == "" {
		return "outbox run --sink " + sink
	}
	return "outbox run --group " + words.Shell(group) + " --sink " + sink
}

func endSession(why string, pid int32) Remedy {
	return Remedy{why, fmt.Sprintf("SELECT pg_terminate_backend(%d);", pid)}
}

func (o *Overview) down(g *Group) Problem {
	p := Problem{
		Kind: ProblemDown, Group: g.Name, Title: "Group " + g.Name + " is down",
		Text:     "It has no worker. " + g.keeps(),
		Remedies: []Remedy{{"Start its program, such as", runCommand(g.Name, "URL")}, {"Or give up its events", "outbox group forget " + cmp.Or(g.Name, "''")}},
	}
	if g.Name == "" {
		p.Title = "The unnamed group is down"
		p.Text = "It has no worker, and is still registered. Only it sets published_at, so no event is marked as published or archived."
		p.Remedies[0].When, p.Remedies[1].When = "Or start its program, such as", "If its program has moved to --group"
		slices.Reverse(p.Remedies)
	}
	if b := g.BlockedBy; b != nil {
		p.Text += fmt.Sprintf(" Process %d (%s) holds its lock, and is no worker.", b.PID, cmp.Or(b.Application, b.User))
		p.Remedies = []Remedy{endSession("End that session", b.PID)}
	}
	if p.hold(g.Lacks); g.Lacks.N > 0 {
		furthest := slices.MaxFunc(g.Subscribers, func(a, b SubscriberStatus) int { return cmp.Compare(a.Lacks.N, b.Lacks.N) })
		p.Filter = Filter{State: Unpublished, Subscriber: furthest.Name}
	}
	return p
}

// keeps says what becomes of the events that a named group does not get.
func (g *Group) keeps() string {
	if g.awaited {
		return "Its events are kept. They get no published_at, and the archive cannot delete them."
	}
	return "Its events are kept, and the archive cannot delete them."
}

func (g *Group) workerProblems() (problems []Problem) {
	if len(g.Differing) > 0 {
		first := g.Differing[0]
		problems = append(problems, Problem{
			Kind: ProblemDiffering, Group: g.Name, Title: "Another program stands by in " + g.phrase(),
			Text: fmt.Sprintf("The worker of session %d (%s) is set up differently from those that deliver, so it gets no events. During a deploy, this ends when the old replicas stop.",
				first.PID, cmp.Or(pgnames.Destination(first.Application), "handlers")),
			Remedies: []Remedy{{"Else stop it, or give it a group of its own (Config.Group)", runCommand("NAME", "URL")}},
		})
	}
	for _, w := range g.Owners {
		if w.Silent > SilentAfter {
			problems = append(problems, Problem{
				Kind: ProblemStuck, Group: g.Name, Title: "A worker of " + g.phrase() + " may hang",
				Text:     fmt.Sprintf("Session %d has been silent for %s. It has %d of %d partitions.", w.PID, words.Duration(w.Silent), w.Partitions, pgnames.Partitions),
				Remedies: []Remedy{endSession("Restart that worker, or let another take over", w.PID)},
			})
		}
	}
	if g.unserved() {
		least := slices.MinFunc(g.Owners, func(a, b Owner) int { return a.Partitions - b.Partitions })
		problems = append(problems, Problem{
			Kind: ProblemStuck, Group: g.Name, Title: "No replica serves " + words.Events(int64(pgnames.Partitions-g.Partitions()), "partition") + " of " + g.phrase(),
			Text:     fmt.Sprintf("Their events wait. The worker of session %d has only %d of %d.", least.PID, least.Partitions, pgnames.Partitions),
			Remedies: []Remedy{endSession("If this lasts, restart that worker, or end its session", least.PID)},
		})
	}
	return problems
}

func (o *Overview) missing(s *SubscriberStatus, f *facts) Problem {
	text, local := "No worker has this subscriber", s.Name
	if since := finiteOrNil(f.member(s.Name).MissingSince); since != nil {
		text = "No worker has had this subscriber since " + words.Clock(*since, o.At)
	}
	if s.Group == "" {
		text += ". If it returns, it gets the events that the archive has left."
	} else {
		local = strings.TrimPrefix(s.Name, s.Group+"/")
		text += ". " + o.Groups[slices.IndexFunc(o.Groups, func(g Group) bool { return g.Name == s.Group })].keeps()
	}
	return f.problemOf(s, ProblemMissing, "is missing", text,
		Remedy{"If it is gone for good", "outbox subscriber forget " + words.Shell(s.Name)},
		Remedy{"Or add it to its program again, such as", runCommand(s.Group, words.Shell(local)+"=URL …")})
}

func (o *Overview) lateness(s *SubscriberStatus, f *facts) Problem {
	late := s.late
	text := fmt.Sprintf("Event %d has waited for %s. ", late.id, words.Duration(late.age(o.At)))
	if late.worker == nil {
		return f.problemOf(s, ProblemSlow, "is behind", text+fmt.Sprintf("No replica serves its partition, %d.", late.partition))
	}
	text += fmt.Sprintf("The worker of session %d has its partition, %d. ", late.worker.PID, late.partition)
	if late.stuck {
		return f.problemOf(s, ProblemStuck, "is stuck", text+"No call of the handler has ended in the last minute.",
			endSession("Restart that worker, or let another take over", late.worker.PID))
	}
	return f.problemOf(s, ProblemSlow, "is behind", text+"The handler may be slow. If this event stays the oldest, restart that worker.")
}
