package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// isFault reports whether the problem lowers the verdict.
func (p Problem) isFault() bool { return !p.deliberate }

// setHolds records that the problem blocks n events.
func (p *Problem) setHolds(n Number) {
	p.Holds = n.N
	p.HoldsAtLeast = n.AtLeast
	p.HoldsWhat = "events"
	if n == (Number{N: 1}) {
		p.HoldsWhat = "event"
	}
}

func (p *Problem) laterEventsNoun() string {
	if p.HoldsNumber() == (Number{N: 1}) {
		return "later event"
	}
	return "later events"
}

// subscriberProblem returns a problem that blocks all events of the subscriber s. It prefixes title
// with the subscriber's name.
func (f *statusFacts) subscriberProblem(s *SubscriberStatus, kind ProblemKind, title, text string, remedies ...Remedy) Problem {
	p := Problem{
		Kind:       kind,
		Subscriber: s.Name,
		Group:      s.Group,
		Title:      s.Name + " " + title,
		Text:       text,
		Remedies:   remedies,
		Filter:     Filter{State: Unpublished},
	}
	if !f.isOnlySubscriber(s.Name) {
		p.Filter.Subscriber = s.Name
	}
	if kind == ProblemSlow {
		p.Events = f.subscribers[s.Name].pending
	}
	p.setHolds(s.Lacks)
	return p
}

// noticeableDelay is how long an event may be due before the summary mentions the delay.
const noticeableDelay = 5 * time.Second

// diagnose derives the overview's problems, verdict, headline and summary from f.
func (o *Overview) diagnose(f *statusFacts) {
	o.recordKnownCauses(f)
	o.Problems = slices.Concat(
		f.incidentProblems(),
		o.stallProblems(f),
		o.unavailableProblems(f),
		o.failureProblems(f),
		o.pausedProblems(f),
		o.overdueProblems(),
		o.deadLetterProblems(f),
	)

	switch {
	case o.Standby:
		o.Verdict = Warn
		o.Headline = "This server is a standby"
		o.Summary = "It does not see the workers. Ask the primary. " +
			"To an address with several hosts, add target_session_attrs=read-write."
	case f.allStopped():
		o.Verdict = Bad
		o.Headline = "The database blocks delivery"
		o.Summary = "Nothing is lost. Running workers resume automatically once the cause is gone."
	case o.hasOwnPoller() && !o.Grouped():
		o.reportOwnPollerOnly()
	case o.NobodyDelivers():
		o.reportNoWorkers(f.total.backlog())
	case len(f.rowSecurity) > 0:
		o.Verdict = Warn
		o.Headline = "Events may be hidden"
	case slices.ContainsFunc(o.Problems, Problem.isFault):
		o.Verdict = Warn
		o.Headline = "Delivering, with " + words.Quantity(int64(len(o.Problems)), "problem")
		o.Summary = "Nothing is lost."
		mayMissEvents := func(p Problem) bool {
			return p.Kind == ProblemDiffering || p.Kind == ProblemMissing && p.Group == ""
		}
		if slices.ContainsFunc(o.Problems, mayMissEvents) {
			o.Summary = "The subscribers of the workers that deliver lose nothing."
		}
		o.Summary += o.deadLetterForecast(f)
	case len(o.Problems) > 0:
		o.Verdict = Well
		o.Headline = "Delivering, except for dropped types"
		o.Summary = "Every event of a subscribed type is delivered as it is committed."
	case slices.ContainsFunc(o.Groups, func(g Group) bool { return g.BetweenRuns }):
		o.Verdict = Well
		o.Headline = "Delivering on a schedule"
		o.Summary = "No run is overdue."
		for _, g := range o.Groups {
			o.Summary += o.nextRunNote(&g)
		}
	case f.ids.FirstID == 0 && f.ids.LastID == 0 && o.Rates.Published.Now() == 0:
		o.Verdict = Well
		o.Headline = "Ready for the first event"
		o.Summary = "A worker is connected, and the outbox has no events."
	default:
		o.Verdict = Well
		o.Headline = "Healthy"
		o.Summary = "Every event is delivered as it is committed."
		if age := f.total.longestDue.age(o.At); age > noticeableDelay {
			o.Summary = "The oldest event has waited " + words.Duration(age) + ". " +
				"After a minute that counts as a problem."
		}
	}

	o.reportDegraded()
	if o.hasOwnPoller() && o.Grouped() {
		o.Summary += " Your own poller sets published_at, until `outbox subscriber forget " + OwnPoller + "` retires it."
	}
	if len(f.rowSecurity) > 0 {
		o.Summary = strings.TrimSpace(fmt.Sprintf("%s Row-level security can keep rows of events.%s from role %s: `outbox doctor` says what to do.",
			o.Summary, f.rowSecurity[0].Name, f.rowSecurity[0].Role))
	}
}

// reportNoWorkers sets the verdict and its texts for an outbox that has no active worker.
func (o *Overview) reportNoWorkers(waiting Number) {
	o.Verdict = Bad
	o.Headline = "Nobody delivers"
	if b := o.Workers.BlockedBy; b != nil {
		o.Summary = fmt.Sprintf("The lock of the workers is held by session %d (%s, user %s), which is not a worker. "+
			"Terminate that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}

	until := "one runs."
	switch {
	case len(o.Workers.StandingBy) > 0:
		o.Summary = "A worker runs, but has not taken over. "
		until = "it does."
	case o.Rates.LastAt.IsZero():
		o.Summary = "No worker is connected. "
	default:
		o.Summary = "No worker has delivered since " + o.Rates.LastAt.Format("15:04") + ". "
	}
	switch {
	case waiting == Number{N: 1}:
		o.Summary += "1 event is safe in the table, and goes out as soon as " + until
	case waiting.N > 0:
		o.Summary += waiting.String() + " events are safe in the table, and go out as soon as " + until
	default:
		o.Summary += "New events are safe in the table, and go out as soon as " + until
	}
	if len(o.Subscribers) > 0 && !o.Grouped() && len(o.Workers.StandingBy) == 0 {
		o.Summary += o.nextRunNote(&o.Groups[0]) + " Start the worker's program again." + crashNote
	}
}

// hasOwnPoller reports whether the poller of an adopted table is registered.
func (o *Overview) hasOwnPoller() bool {
	return slices.ContainsFunc(o.Groups, func(g Group) bool { return g.OwnPoller })
}

// reportOwnPollerOnly sets the verdict and its texts for an adopted table on which no worker has
// run yet.
func (o *Overview) reportOwnPollerOnly() {
	o.Verdict = Well
	if len(o.Problems) > 0 {
		o.Verdict = Warn
	}
	o.Headline = "Adopted: your own poller delivers"
	o.Summary = "No worker has run yet. " +
		"A worker with --group NAME runs beside the poller, and takes no events from it. See docs/adopting.md."
}

// reportDegraded adds to the summary why the workers are degraded, if the database shows a cause.
// It does not change the verdict, because every event is still delivered and the cause can be
// deliberate.
func (o *Overview) reportDegraded() {
	cause := o.degradedReason()
	switch {
	case cause == "":
	case o.Verdict == Well:
		o.Headline = "Delivering, but degraded"
		o.Summary = cause
	default:
		o.Summary += " " + cause
	}
}

// degradedReason describes the schema version or notification setting that degrades the active
// workers. It returns "" if there is none.
func (o *Overview) degradedReason() string {
	// A worker behind a transaction pooler always polls, so it does not need notifications.
	listens := slices.ContainsFunc(o.Workers.Owners, func(w Owner) bool { return !pgnames.Pooled(w.Application) })
	switch {
	case len(o.Workers.Owners) == 0:
		return ""
	case o.SchemaVersion > o.SchemaNeeded:
		return fmt.Sprintf("The schema has version %d, and this build knows %d: use a newer outbox.",
			o.SchemaVersion, o.SchemaNeeded)
	case o.Notify == "missing":
		return "The trigger that notifies workers is missing, so they poll. `outbox migrate up` repairs it."
	case o.Notify == "off" && listens:
		return "Publishers do not notify, so workers poll. " +
			"Unless you use two-phase commit, run `outbox migrate notify gated`."
	}
	return ""
}
