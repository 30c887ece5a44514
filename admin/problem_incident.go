package admin

import (
	"slices"

	"github.com/outbox/outbox/admin/internal/states"
	"github.com/outbox/outbox/internal/pg/incident"
)

// incidentProblem returns the problem that describes an incident of the database.
func incidentProblem(found *incident.Incident) problemProblem {
	p := problemProblem{Kind: problemKind(found.Kind), Title: found.Title, Text: found.Text}
	for _, remedy := range found.Remedies {
		p.Remedies = append(p.Remedies, problemRemedy(remedy))
	}
	return p
}

// incidentProblems returns a problem for each incident of the database.
func (f *statusFacts) incidentProblems() (problems []problemProblem) {
	for _, found := range f.incidents {
		p := incidentProblem(found)
		switch {
		case found.StopsAll && f.Total.Undelivered > 0:
			p.setHolds(f.Total.Backlog())
		case found.Kind == incident.InvalidIndex:
			p.setHolds(states.Number{})
		}
		problems = append(problems, p)
	}
	return problems
}

// writesBlocked reports whether events are waiting because of a lock, or because transactions are
// read-only by default. Advice on the symptoms, such as restarting a worker, would then do harm.
func (f *statusFacts) writesBlocked() bool {
	return slices.ContainsFunc(f.incidents, func(found *incident.Incident) bool {
		return found.Kind == incident.Locked || found.Kind == incident.ReadOnly
	})
}

// allStopped reports whether an incident keeps every worker from recording deliveries.
func (f *statusFacts) allStopped() bool {
	return slices.ContainsFunc(f.incidents, func(found *incident.Incident) bool { return found.StopsAll })
}
