package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/worker/presence"
)

// applyReport copies a worker's status report into s. Workers write these reports to the database,
// to share what PostgreSQL cannot know: their host, version and current fault.
func (s *Session) applyReport(report presence.Report) {
	s.report = report
	s.Host = report.Host
	s.ProcessID = report.ID
	s.Program = report.Program
	s.Version = report.Version
	s.Fault = report.Fault.Reason
}

// reportOf returns the newest report of the session with the given pid, or the zero value.
func reportOf(pid int32, reports []presence.Report) presence.Report {
	i := slices.IndexFunc(reports, func(r presence.Report) bool { return r.Session == pid })
	if i < 0 {
		return presence.Report{}
	}
	return reports[i]
}

// addSessionless adds the workers that are known only from their reports: standbys behind a
// transaction pooler, and workers that cannot open their dedicated database session.
func (g *GroupWorkers) addSessionless(reports []presence.Report) {
	for _, report := range reports {
		if report.Session != 0 || report.Group != g.Name {
			continue
		}
		var s Session
		s.applyReport(report)
		g.StandingBy = append(g.StandingBy, s)
		if report.Fault.Kind == presence.NoSession {
			continue
		}
		g.Standbys++
		differs := func(o Owner) bool { return o.facts().HasReport() && o.report.Subscriptions != report.Subscriptions }
		if slices.ContainsFunc(g.Owners, differs) {
			g.Differing = append(g.Differing, s)
		}
	}
}

// lastRunOf returns the report of a group's last drain, or the zero value.
func lastRunOf(group string, reports []presence.Report) presence.Run {
	for _, report := range reports {
		if report.LastRun != nil && report.Group == group {
			return *report.LastRun
		}
	}
	return presence.Run{}
}

// Replica is one row in the table of workers that `outbox status` and the console display.
type Replica struct {
	Session
	// Group is the name of the worker's group, or "" for the unnamed group.
	Group string
	// Partitions is how many of the 64 partitions the worker holds. It is 0 for a standby.
	Partitions int
	// Subscribers names the worker's subscribers or sinks, without the group prefix.
	Subscribers []string
	// State describes the worker's health in a few words, such as "ok" or "standby".
	State string
	// Verdict is the severity of State.
	Verdict Verdict
}

// Replicas returns the group's active workers, followed by its standbys.
func (g *Group) Replicas() (replicas []Replica) {
	for _, o := range g.Owners {
		r := g.replica(o.Session, "ok")
		r.Partitions = o.Partitions
		switch {
		case o.Silent > SilentAfter:
			r.State = "silent for " + words.Duration(o.Silent)
			r.Verdict = Bad
		case o.facts().IsStopping() && r.Verdict == Well:
			r.State = "stopping"
		case g.writesBlocked && r.Verdict != Bad:
			r.State = "blocked"
			r.Verdict = Bad
		}
		replicas = append(replicas, r)
	}
	for _, s := range g.StandingBy {
		replicas = append(replicas, g.replica(s, "standby"))
	}
	return replicas
}

// replica builds the row for a worker. state is used unless the worker reports a fault.
func (g *Group) replica(s Session, state string) Replica {
	r := Replica{
		Session:     s,
		Group:       g.Name,
		Subscribers: g.subscribersOf(s),
		State:       cmp.Or(s.facts().Advice().State, state),
		Verdict:     Well,
	}
	switch {
	case s.facts().IsHalted():
		r.Verdict = Bad
	case s.Fault != "":
		r.Verdict = Warn
	}
	return r
}

// subscribersOf returns the names of a worker's subscribers. Workers of older releases do not
// report them, so the group's subscribers are used instead. If such a worker is configured
// differently from its group, only the addresses of its sinks are known.
func (g *Group) subscribersOf(worker Session) (names []string) {
	if worker.report.Subscribers != "" {
		return strings.Split(worker.report.Subscribers, "\n")
	}

	for _, s := range g.Subscribers {
		if !s.Missing {
			names = append(names, strings.TrimPrefix(s.Name, g.Name+"/"))
		}
	}
	if len(names) == 0 || slices.Contains(g.Differing, worker) {
		return []string{cmp.Or(pgnames.Destination(worker.Application), "handlers")}
	}
	slices.Sort(names)
	return names
}
