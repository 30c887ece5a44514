package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/presence"
)

// ProblemOf extracts the database problem that made [Look] fail, such as a locked table and the
// session that locks it. ok is false for any other error.
func ProblemOf(err error) (p Problem, ok bool) {
	cause, ok := errors.AsType[*incident.Incident](err)
	if !ok {
		return Problem{}, false
	}
	return incidentProblem(cause), true
}

func incidentProblem(found *incident.Incident) Problem {
	p := Problem{Kind: ProblemKind(found.Kind), Title: found.Title, Text: found.Text}
	for _, remedy := range found.Remedies {
		p.Remedies = append(p.Remedies, Remedy(remedy))
	}
	return p
}

// readUnlessLocked runs read in a snapshot with a lock timeout, so that a status check does not
// hang on a locked table. After a timeout it looks for a lasting lock that blocks reads, and
// returns that as an *incident.Incident. If there is none, it tries again.
//
// If db is the caller's transaction, the caller's lock timeout applies, and read runs only once.
func readUnlessLocked(ctx context.Context, db DB, read func(*eventsdb.Queries) error) error {
	ownsTx := pgsession.GetsSettings(db)
	for {
		err := inSnapshot(ctx, db, func(q *eventsdb.Queries) error {
			if ownsTx {
				if err := q.LimitLockWaits(ctx, incident.LockedAfter.Milliseconds()); err != nil {
					return err
				}
			}
			return read(q)
		})
		if !ownsTx || errtext.SQLState(err) != errtext.LockNotAvailable {
			return err
		}

		lock, err := incident.FindLock(ctx, queries(db), incident.Workers{})
		if err != nil {
			return err
		}
		if lock != nil && lock.BlocksReads {
			return lock
		}
	}
}

// findIncidents returns the conditions of the database that hinder the workers, such as locks,
// read-only defaults and exhausted connection limits.
func (o *Overview) findIncidents(ctx context.Context, q *eventsdb.Queries, f *statusFacts) ([]*incident.Incident, error) {
	if o.Standby {
		// Incidents must be diagnosed and fixed on the primary.
		return nil, nil
	}

	// A worker with several subscribers skips a locked event without reporting an error, and sets
	// its published_at later. So a delayed published_at also suggests a row lock.
	workers := incident.Workers{LockedEvent: f.unstamped.longestDue.age(o.At) > noticeableDelay}
	for _, w := range o.Workers.Owners {
		if !slices.Contains(workers.Roles, w.User) {
			workers.Roles = append(workers.Roles, w.User)
		}
		workers.Audit = workers.Audit || w.report.Audit
		workers.LockedEvent = workers.LockedEvent || w.report.Fault.Kind == presence.LockedEvent
	}
	return incident.Find(ctx, q, workers)
}

// incidentProblems returns a problem for each incident of the database.
func (f *statusFacts) incidentProblems() (problems []Problem) {
	for _, found := range f.incidents {
		p := incidentProblem(found)
		switch {
		case found.StopsAll && f.total.undelivered > 0:
			p.setHolds(f.total.backlog())
		case found.Kind == incident.InvalidIndex:
			p.setHolds(Number{})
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
