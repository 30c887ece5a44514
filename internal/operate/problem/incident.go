package problem

import (
	"slices"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/incident"
)

// OfIncident returns the problem that describes an incident of the database.
func OfIncident(found *incident.Incident) Problem {
	p := Problem{Kind: Kind(found.Kind), Title: found.Title, Text: found.Text}
	for _, remedy := range found.Remedies {
		p.Remedies = append(p.Remedies, Remedy(remedy))
	}
	return p
}

// incidentProblems returns a problem for each incident of the database.
func (f *Facts) incidentProblems() (problems []Problem) {
	for _, found := range f.Incidents {
		p := OfIncident(found)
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
func (f *Facts) writesBlocked() bool {
	return slices.ContainsFunc(f.Incidents, func(found *incident.Incident) bool {
		return found.Kind == incident.Locked || found.Kind == incident.ReadOnly
	})
}

// AllStopped reports whether an incident keeps every worker from recording deliveries.
func (f *Facts) AllStopped() bool {
	return slices.ContainsFunc(f.Incidents, func(found *incident.Incident) bool { return found.StopsAll })
}
