package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/worker/presence"
)

// applyReport adds a worker's own report to its session.
func (s *Session) applyReport(report presence.Report) {
	s.report = report
	s.Host = report.Host
	s.ProcessID = report.ID
	s.Program = report.Program
	s.Version = report.Version
	s.Fault = report.Fault.Reason
}

// reportOf returns the newest report of a session, or the zero value.
func reportOf(pid int32, reports []presence.Report) presence.Report {
	i := slices.IndexFunc(reports, func(r presence.Report) bool { return r.Session == pid })
	if i < 0 {
		return presence.Report{}
	}
	return reports[i]
}

// addSessionless adds the workers that only their reports show: pooled standbys, and workers that
// cannot open their session.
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
		differs := func(o Owner) bool { return o.hasReport() && o.report.Subscriptions != report.Subscriptions }
		if slices.ContainsFunc(g.Owners, differs) {
			g.Differing = append(g.Differing, s)
		}
	}
}

func (s Session) hasReport() bool { return s.ProcessID != 0 }

// location says where to find a worker, after the word "worker": "on billing-7d4 (process 1, session
// 4585)". A worker that does not report has only its session.
func (s Session) location() string {
	switch {
	case !s.hasReport():
		return fmt.Sprintf("of session %d", s.PID)
	case s.PID == 0:
		return fmt.Sprintf("on %s (process %d)", s.Host, s.ProcessID)
	}
	return fmt.Sprintf("on %s (process %d, session %d)", s.Host, s.ProcessID, s.PID)
}

// Replica is a line of the table of workers, in `outbox status` and the console.
type Replica struct {
	Session
	Group      string // empty: the unnamed group
	Partitions int    // out of 64; 0 on a standby
	// Subscribers has the names of its subscribers or sinks, without the group.
	Subscribers []string
	State       string // in a few words
	Verdict     Verdict
}

// Replicas returns the group's workers: first those that deliver, and then the standbys.
func (g *Group) Replicas() (replicas []Replica) {
	for _, o := range g.Owners {
		r := g.replica(o.Session, "ok")
		r.Partitions = o.Partitions
		switch {
		case o.Silent > SilentAfter:
			r.State = "silent for " + words.Duration(o.Silent)
			r.Verdict = Bad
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

// replica describes a worker, whose state without a fault is given.
func (g *Group) replica(s Session, state string) Replica {
	r := Replica{Session: s, Group: g.Name, Subscribers: g.subscribersOf(s), State: cmp.Or(s.advice().state, state), Verdict: Well}
	switch {
	case s.isHalted():
		r.Verdict = Bad
	case s.Fault != "":
		r.Verdict = Warn
	}
	return r
}

// subscribersOf returns the names of a worker's subscribers. A standby of an earlier release that
// differs shows only the addresses of its sinks.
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
