package status

import (
	"slices"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/incident"
)

// problemOfIncident returns the problem that describes an incident of the database.
func problemOfIncident(found *incident.Incident) Problem {
	p := Problem{Kind: ProblemKind(found.Kind), Title: found.Title, Text: found.Text}
	for _, remedy := range found.Remedies {
		p.Remedies = append(p.Remedies, Remedy(remedy))
	}
	return p
}

// incidentProblems returns a problem for each incident of the database.
func (f *facts) incidentProblems() (problems []Problem) {
	for _, found := range f.Incidents {
		p := problemOfIncident(found)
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
func (f *facts) writesBlocked() bool {
	return slices.ContainsFunc(f.Incidents, func(found *incident.Incident) bool {
		return found.Kind == incident.Locked || found.Kind == incident.ReadOnly
	})
}

// allStopped reports whether an incident keeps every worker from recording deliveries.
func (f *facts) allStopped() bool {
	return slices.ContainsFunc(f.Incidents, func(found *incident.Incident) bool { return found.StopsAll })
}
