// Package problem decides what `outbox status` and the console report: the problems, their remedies
// and the verdict. status.Look reads the [Facts], and [Facts.Diagnose] turns them into a [Report].
// The package runs no query and reads no clock. The tables of examples in its tests are its
// specification: examples_test.go explains them.
package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Report is the diagnosis of an outbox. status.Overview documents the fields.
type Report struct {
	Verdict           Verdict
	Headline, Summary string
	Problems          []Problem
}

// Verdict rates the health of an outbox.
type Verdict string

// The verdicts, which status.Verdict documents.
const (
	Well Verdict = "well"
	Warn Verdict = "warn"
	Bad  Verdict = "bad"
)

// NoticeableDelay is how long an event may be due before the summary mentions the delay.
const NoticeableDelay = 5 * time.Second

// Diagnose derives the problems, verdict, headline and summary from f. It also sets Explained in
// each [LateEvent].
func (f *Facts) Diagnose() *Report {
	f.recordKnownCauses()
	r := &Report{}
	r.Problems = slices.Concat(
		f.copyProblems(),
		f.incidentProblems(),
		f.stallProblems(),
		f.unavailableProblems(),
		f.failureProblems(),
		f.pausedProblems(),
		f.overdueProblems(),
		f.deadLetterProblems(),
		f.withdrawnProblems(),
		f.replayProblems(),
	)

	switch {
	case f.Standby:
		r.Verdict = Warn
		r.Headline = "This server is a standby"
		r.Summary = "It does not see the workers. Ask the primary. " +
			"To an address with several hosts, add target_session_attrs=read-write."
	case f.Protection.IsCopy():
		r.Verdict = Bad
		r.Headline = "This database is a copy of production"
		r.Summary = "Its events are kept, and not delivered."
	case f.AllStopped():
		r.Verdict = Bad
		r.Headline = "The database blocks delivery"
		r.Summary = "Nothing is lost. Running workers resume automatically once the cause is gone."
	case f.hasOwnPoller() && !f.Grouped:
		f.reportOwnPollerOnly(r)
	case f.NobodyDelivers:
		f.reportNoWorkers(r, f.Total.Backlog())
	case len(f.RowSecurity) > 0:
		r.Verdict = Warn
		r.Headline = "Events may be hidden"
	case slices.ContainsFunc(r.Problems, Problem.isFault):
		r.Verdict = Warn
		r.Headline = "Delivering, with " + words.Quantity(int64(len(r.Problems)), "problem")
		r.Summary = "Nothing is lost."
		if slices.ContainsFunc(r.Problems, Problem.mayMissEvents) {
			r.Summary = "The subscribers of the workers that deliver lose nothing."
		}
		r.Summary += f.deadLetterForecast()
	case len(f.Replayed) > 0:
		r.Verdict = Well
		r.Headline = "Delivering, with a replay"
		r.Summary = "A new event waits only for the replayed events of its own aggregate."
	case len(r.Problems) > 0:
		r.Verdict = Well
		r.Headline = "Delivering, except for dropped types"
		r.Summary = "Every event of a subscribed type is delivered as it is committed."
	case f.hasGroupBetweenRuns():
		r.Verdict = Well
		r.Headline = "Delivering on a schedule"
		r.Summary = "No run is overdue."
		for _, g := range f.Groups {
			r.Summary += f.nextRunNote(&g)
		}
	case f.isUnused():
		r.Verdict = Well
		r.Headline = "Ready for the first event"
		r.Summary = "A worker is connected, and the outbox has no events."
	default:
		r.Verdict = Well
		r.Headline = "Healthy"
		r.Summary = "Every event is delivered as it is committed."
		if age := f.Total.LongestDue.Age(f.At); age > NoticeableDelay {
			r.Summary = "The oldest event has waited " + words.Duration(age) + ". " +
				"After a minute that counts as a problem."
		}
	}

	f.reportDegraded(r)
	if f.hasOwnPoller() && f.Grouped {
		r.Summary += " Your own poller sets published_at, until `outbox subscriber forget " + groups.OwnPoller + "` retires it."
	}
	if len(f.RowSecurity) > 0 {
		r.Summary = strings.TrimSpace(fmt.Sprintf("%s Row-level security can keep rows of events.%s from role %s: `outbox doctor` says what to do.",
			r.Summary, f.RowSecurity[0].Name, f.RowSecurity[0].Role))
	}
	if protection := f.Protection.String(); protection != "" {
		r.Summary += " " + protection + "."
	}
	return r
}

// reportNoWorkers sets the verdict and its texts for an outbox that has no active worker.
func (f *Facts) reportNoWorkers(r *Report, waiting states.Number) {
	r.Verdict = Bad
	r.Headline = "Nobody delivers"
	if b := f.BlockedBy; b != nil {
		r.Summary = fmt.Sprintf("The lock of the workers is held by session %d (%s, user %s), which is not a worker. "+
			"Terminate that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}

	until := "one runs."
	switch {
	case f.HasStandby:
		r.Summary = "A worker runs, but has not taken over. "
		until = "it does."
	case f.LastActiveAt.IsZero():
		r.Summary = "No worker is connected. "
	default:
		r.Summary = "No worker has delivered since " + words.Minute(f.LastActiveAt) + ". "
	}
	switch {
	case waiting == states.Number{N: 1}:
		r.Summary += "1 event is safe in the table, and will be delivered as soon as " + until
	case waiting.N > 0:
		r.Summary += waiting.String() + " events are safe in the table, and will be delivered as soon as " + until
	default:
		r.Summary += "New events are safe in the table, and will be delivered as soon as " + until
	}
	onlyUnnamedGroup := len(f.Subscribers) > 0 && !f.Grouped // Otherwise downProblem gives the advice.
	if onlyUnnamedGroup && !f.HasStandby {
		r.Summary += f.nextRunNote(&f.Groups[0]) + " Start the worker's program again." + crashNote
	}
}

// isUnused reports whether the outbox has no events, and has published none in the last minute.
func (f *Facts) isUnused() bool {
	return f.IDs.FirstID == 0 && f.IDs.LastID == 0 && f.PublishedRate == 0
}

// hasGroupBetweenRuns reports whether a group that runs on a schedule waits for its next run.
func (f *Facts) hasGroupBetweenRuns() bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.BetweenRuns })
}

// hasOwnPoller reports whether the poller of an adopted table is registered.
func (f *Facts) hasOwnPoller() bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.OwnPoller })
}

// reportOwnPollerOnly sets the verdict and its texts for an adopted table on which no worker has
// run yet.
func (f *Facts) reportOwnPollerOnly(r *Report) {
	r.Verdict = Well
	if len(r.Problems) > 0 {
		r.Verdict = Warn
	}
	r.Headline = "Adopted: your own poller delivers"
	r.Summary = "No worker has run yet. " +
		"A worker with --group NAME runs beside the poller, and takes no events from it. " +
		"See " + manual.URL + "adopting.md for each step."
}

// reportDegraded adds to the summary why the workers are degraded, if the database shows a cause.
// It does not change the verdict, because every event is still delivered and the cause can be
// deliberate.
func (f *Facts) reportDegraded(r *Report) {
	cause := f.degradedReason()
	switch {
	case cause == "":
	case r.Verdict == Well:
		r.Headline = "Delivering, but degraded"
		r.Summary = cause
	default:
		r.Summary += " " + cause
	}
}

// degradedReason describes the schema version or notification setting that degrades the active
// workers. It returns "" if there is none.
func (f *Facts) degradedReason() string {
	// A worker behind a transaction pooler always polls, so it does not need notifications.
	listens := slices.ContainsFunc(f.Owners, func(w Worker) bool { return !pgnames.Pooled(w.Application) })
	switch {
	case len(f.Owners) == 0:
		return ""
	case f.SchemaVersion > schema.Latest:
		return fmt.Sprintf("The schema has version %d, and this build knows %d: use a newer outbox.",
			f.SchemaVersion, schema.Latest)
	case f.Notify == schema.Missing:
		return "The trigger that notifies workers is missing, so they poll. `outbox migrate up` repairs it."
	case f.Notify == "off" && listens:
		return "Publishers do not notify, so workers poll. " +
			"Unless you use two-phase commit, run `outbox migrate notify gated`."
	}
	return ""
}
