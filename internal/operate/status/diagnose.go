package status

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

// noticeableDelay is how long an event may be due before the summary mentions the delay.
const noticeableDelay = 5 * time.Second

// diagnose sets the overview's problems, verdict, headline and summary. It runs no query and reads
// no clock. It also sets Explained in each [lateEvent].
func (f *facts) diagnose() {
	for i := range f.Groups {
		f.Groups[i].writesBlocked = f.allStopped()
		f.Groups[i].workersUnknown = f.Standby
	}
	f.recordKnownCauses()
	f.Problems = slices.Concat(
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
		f.Verdict = Warn
		f.Headline = "This server is a standby"
		f.Summary = "It does not see the workers. Ask the primary. " +
			"To an address with several hosts, add target_session_attrs=read-write."
	case f.Protection.IsCopy():
		f.Verdict = Bad
		f.Headline = "This database is a copy of production"
		f.Summary = "Its events are kept, and not delivered."
	case f.allStopped():
		f.Verdict = Bad
		f.Headline = "The database blocks delivery"
		f.Summary = "Nothing is lost. Running workers resume automatically once the cause is gone."
	case f.hasOwnPoller() && !f.Grouped():
		f.reportOwnPollerOnly()
	case f.NobodyDelivers():
		f.reportNoWorkers(f.Total.Backlog())
	case len(f.RowSecurity) > 0:
		f.Verdict = Warn
		f.Headline = "Events may be hidden"
	case slices.ContainsFunc(f.Problems, Problem.isFault):
		f.Verdict = Warn
		f.Headline = "Delivering, with " + words.Quantity(int64(len(f.Problems)), "problem")
		f.Summary = "Nothing is lost."
		if slices.ContainsFunc(f.Problems, Problem.mayMissEvents) {
			f.Summary = "The subscribers of the workers that deliver lose nothing."
		}
		f.Summary += f.deadLetterForecast()
	case len(f.Replayed) > 0:
		f.Verdict = Well
		f.Headline = "Delivering, with a replay"
		f.Summary = "A new event waits only for the replayed events of its own aggregate."
	case len(f.Problems) > 0:
		f.Verdict = Well
		f.Headline = "Delivering, except for dropped types"
		f.Summary = "Every event of a subscribed type is delivered as it is committed."
	case f.hasGroupBetweenRuns():
		f.Verdict = Well
		f.Headline = "Delivering on a schedule"
		f.Summary = "No run is overdue."
		for _, g := range f.Groups {
			f.Summary += f.nextRunNote(&g)
		}
	case f.isUnused():
		f.Verdict = Well
		f.Headline = "Ready for the first event"
		f.Summary = "A worker is connected, and the outbox has no events."
	default:
		f.Verdict = Well
		f.Headline = "Healthy"
		f.Summary = "Every event is delivered as it is committed."
		if age := f.Total.LongestDue.Age(f.At); age > noticeableDelay {
			f.Summary = "The oldest event has waited " + words.Duration(age) + ". " +
				"After a minute that counts as a problem."
		}
	}

	f.reportDegraded()
	if f.hasOwnPoller() && f.Grouped() {
		f.Summary += " Your own poller sets published_at, until `outbox subscriber forget " + groups.OwnPoller + "` retires it."
	}
	if len(f.RowSecurity) > 0 {
		f.Summary = strings.TrimSpace(fmt.Sprintf("%s Row-level security can keep rows of events.%s from role %s: `outbox doctor` says what to do.",
			f.Summary, f.RowSecurity[0].Name, f.RowSecurity[0].Role))
	}
	if protection := f.Protection.String(); protection != "" {
		f.Summary += " " + protection + "."
	}
}

// reportNoWorkers sets the verdict and its texts for an outbox that has no active worker.
func (f *facts) reportNoWorkers(waiting states.Number) {
	f.Verdict = Bad
	f.Headline = "Nobody delivers"
	if b := f.Workers.BlockedBy; b != nil {
		f.Summary = fmt.Sprintf("The lock of the workers is held by session %d (%s, user %s), which is not a worker. "+
			"Terminate that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}

	hasStandby := len(f.Workers.StandingBy) > 0
	until := "one runs."
	switch {
	case hasStandby:
		f.Summary = "A worker runs, but has not taken over. "
		until = "it does."
	case f.Rates.LastAt.IsZero():
		f.Summary = "No worker is connected. "
	default:
		f.Summary = "No worker has delivered since " + words.Minute(f.Rates.LastAt) + ". "
	}
	switch {
	case waiting == states.Number{N: 1}:
		f.Summary += "1 event is safe in the table, and will be delivered as soon as " + until
	case waiting.N > 0:
		f.Summary += waiting.String() + " events are safe in the table, and will be delivered as soon as " + until
	default:
		f.Summary += "New events are safe in the table, and will be delivered as soon as " + until
	}
	onlyUnnamedGroup := len(f.Subscribers) > 0 && !f.Grouped() // Otherwise downProblem gives the advice.
	if onlyUnnamedGroup && !hasStandby {
		f.Summary += f.nextRunNote(&f.Groups[0]) + " Start the worker's program again." + crashNote
	}
}

// isUnused reports whether the outbox has no events, and has published none in the last minute.
func (f *facts) isUnused() bool {
	return f.IDs.FirstID == 0 && f.IDs.LastID == 0 && f.Rates.Published.Now() == 0
}

// hasGroupBetweenRuns reports whether a group that runs on a schedule waits for its next run.
func (f *facts) hasGroupBetweenRuns() bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.BetweenRuns })
}

// hasOwnPoller reports whether the poller of an adopted table is registered.
func (f *facts) hasOwnPoller() bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.OwnPoller })
}

// reportOwnPollerOnly sets the verdict and its texts for an adopted table on which no worker has
// run yet.
func (f *facts) reportOwnPollerOnly() {
	f.Verdict = Well
	if len(f.Problems) > 0 {
		f.Verdict = Warn
	}
	f.Headline = "Adopted: your own poller delivers"
	f.Summary = "No worker has run yet. " +
		"A worker with --group NAME runs beside the poller, and takes no events from it. " +
		"See " + manual.URL + "adopting.md for each step."
}

// reportDegraded adds to the summary why the workers are degraded, if the database shows a cause.
// It does not change the verdict, because every event is still delivered and the cause can be
// deliberate.
func (f *facts) reportDegraded() {
	cause := f.degradedReason()
	switch {
	case cause == "":
	case f.Verdict == Well:
		f.Headline = "Delivering, but degraded"
		f.Summary = cause
	default:
		f.Summary += " " + cause
	}
}

// degradedReason describes the schema version or notification setting that degrades the active
// workers. It returns "" if there is none.
func (f *facts) degradedReason() string {
	// A worker behind a transaction pooler always polls, so it does not need notifications.
	listens := slices.ContainsFunc(f.Workers.Owners, func(w Owner) bool { return !pgnames.Pooled(w.Application) })
	switch {
	case len(f.Workers.Owners) == 0:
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
