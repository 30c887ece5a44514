package status

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/schema"
)

// faultAdvice holds the texts that explain one kind of worker fault to operators. Workers report
// their current fault to the database (see package presence), and [Look] turns it into a
// [Problem].
type faultAdvice struct {
	kind  ProblemKind
	state string // a short label for the table of workers
	title string // the problem's title, after the words "A worker"
	text  string // the explanation
	fix   Remedy // the default remedy
}

const noRestart = "The worker keeps trying. Do not restart it: that repeats the events that it could not mark."

// adviceByFault holds the advice for each known kind of fault. To "mark" an event means to record
// in the database that it was delivered.
var adviceByFault = map[presence.FaultKind]faultAdvice{
	presence.Marks: {
		kind:  ProblemMarks,
		state: "cannot mark",
		title: "cannot mark events",
		text:  "The database refuses its marks. " + noRestart,
		fix: Remedy{"Correct the cause. " +
			"To check the worker's privileges, connect as its role and run", "outbox doctor"},
	},
	presence.Audit: {
		kind:  ProblemMarks,
		state: "cannot mark",
		title: "cannot mark events, because the audit fails",
		text:  "An event is marked only together with its copy in audit.events. " + noRestart,
		fix:   thenCheck("Make audit.events accept the copies"),
	},
	presence.Hook: {
		kind:  ProblemMarks,
		state: "cannot mark",
		title: "cannot mark events, because OnPublished fails",
		text:  "An event is marked only if that hook of your service succeeds. " + noRestart,
		fix:   thenCheck("Correct the cause that the log line settle_failing gives"),
	},
	presence.LockedEvent: {
		kind:  ProblemMarks,
		state: "cannot mark",
		title: "cannot mark a locked event",
		text:  "PostgreSQL does not show which transaction holds this row lock. " + noRestart,
		fix: Remedy{
			"Find the holder among the open transactions that have written, oldest first",
			"SELECT pid, usename, application_name, xact_start FROM pg_stat_activity " +
				"WHERE datname = current_database() AND backend_xid IS NOT NULL ORDER BY xact_start;",
		},
	},
	presence.Fetches: {
		kind:  ProblemWorker,
		state: "cannot fetch",
		title: "cannot fetch events",
		text:  "Its events wait. The worker keeps trying, so a restart does not help.",
		fix: Remedy{"Correct the cause. " +
			"To check the worker's privileges, connect as its role and run", "outbox doctor"},
	},
	presence.Copy: {
		kind:  ProblemWorker,
		state: "waits in a copy",
		title: "waits, because this is a copy of production",
		text:  "It continues by itself afterwards.",
		fix:   thenCheck("Find out which of the two applies, as " + manual.URL + "recovery.md#a-copy-for-testing explains"),
	},
	presence.PoolFull: {
		kind:  ProblemWorker,
		state: "pool is full",
		title: "waits, because its connection pool is full",
		text: "The database answers, but handlers wait for a connection of that process. " +
			"They use no attempts.",
		fix: thenCheck("Free the connections that the service holds, or enlarge its pool"),
	},
	presence.SlowLogin: {
		kind:  ProblemWorker,
		state: "logs in slowly",
		title: "waits, because a login to the database is slow",
		text:  "The database answers, but handlers wait for a connection of that process. They use no attempts.",
		fix:   thenCheck("Check the network, the server's authentication and the pool's hooks"),
	},
	presence.NoSession: {
		kind:  ProblemWorker,
		state: "cannot connect",
		title: "cannot open its session",
		text:  "It can neither deliver nor take over. The worker keeps trying, so a restart does not help.",
		fix:   thenCheck("Make its direct address reachable"),
	},
	presence.Stalled: {
		kind:  ProblemWorker,
		state: "output stalled",
		title: "waits for the reader of its output",
		text:  "A restart of the worker does not help.",
		fix:   thenCheck("Make that program read again"),
	},
	presence.Unannounced: {
		kind:  ProblemDegraded,
		state: "polls",
		title: "is degraded: publishers do not notify",
		text:  "It finds events by polling, which adds latency.",
		fix:   Remedy{"Check the trigger", "outbox doctor"},
	},
	presence.Polling: {
		kind:  ProblemDegraded,
		state: "polls",
		title: "is degraded: notifications do not arrive",
		text:  "It finds events by polling, which adds latency.",
		fix:   Remedy{"Check its direct address. On its host and with its settings, run", "outbox doctor"},
	},
	presence.Clock: {
		kind:  ProblemDegraded,
		state: "wrong clock",
		title: "has a wrong clock",
		text:  "It still delivers.",
		fix:   Remedy{"On its host, run", "timedatectl set-ntp true"},
	},
}

// unknownFault is the advice for a kind of fault that only a newer release knows.
var unknownFault = faultAdvice{
	kind:  ProblemWorker,
	state: "has a fault",
	title: "reports a fault",
	text:  "This build does not know that kind of fault.",
	fix:   thenCheck("Read the worker's log"),
}

// advice returns the advice on the worker's fault. Its kind is empty if there is no fault.
func (w Session) advice() faultAdvice {
	if w.report.Fault.Kind == "" {
		return faultAdvice{}
	}
	return cmp.Or(adviceByFault[w.report.Fault.Kind], unknownFault)
}

// isHalted reports whether the worker has a fault that blocks delivery.
func (w Session) isHalted() bool {
	kind := w.advice().kind
	return kind == ProblemMarks || kind == ProblemWorker
}

// faultProblems returns one problem for each kind of fault that the workers of g report.
func (f *facts) faultProblems(g *Group) (problems []Problem) {
	var faulty []Session
	for _, w := range g.Owners {
		if !w.isFrozen() { // The report of a frozen worker is out of date.
			faulty = append(faulty, w.Session)
		}
	}
	faulty = append(faulty, g.StandingBy...)
	faulty = slices.DeleteFunc(faulty, func(s Session) bool { return s.report.Fault.Reason == "" || f.explains(s.report.Fault) })

	for len(faulty) > 0 {
		first := faulty[0]
		before := len(faulty)
		faulty = slices.DeleteFunc(faulty, func(s Session) bool {
			return s.report.Fault.Kind == first.report.Fault.Kind
		})
		others := before - len(faulty) - 1
		problems = append(problems, f.faultProblem(g, first, others))
	}
	return problems
}

// explains reports whether fault needs no problem of its own: it is either deliberate, or the
// symptom of a database incident that is already reported.
func (f *facts) explains(fault presence.Fault) bool {
	if fault.Kind == presence.Unannounced {
		return f.TwoPhase
	}
	if fault.Kind == presence.Copy {
		return f.Protection.IsCopy()
	}
	if !f.writesBlocked() {
		return false
	}
	switch fault.Kind {
	case presence.Marks, presence.Audit, presence.Fetches, presence.LockedEvent, presence.PoolFull:
		return slices.Contains([]string{"", errtext.LockNotAvailable, errtext.ReadOnlyTransaction}, fault.SQLState)
	}
	return false
}

// faultProblem describes the fault of worker. others is the number of other replicas that report
// the same kind of fault.
func (f *facts) faultProblem(g *Group, worker Session, others int) Problem {
	advice := worker.advice()
	subject := "A worker "
	if g.Name != "" {
		subject = "A worker of " + g.displayName() + " "
	}
	text := fmt.Sprintf("The worker %s reports: %s. %s", worker.location(), worker.report.Fault.Reason, advice.text)
	if others > 0 {
		text += fmt.Sprintf(" %d of the other replicas report the same.", others)
	}
	p := Problem{
		Kind:     advice.kind,
		Group:    g.Name,
		Title:    subject + advice.title,
		Text:     text,
		Remedies: []Remedy{advice.fix},
	}

	isOnlyOwner := len(g.Owners) == 1 && g.Owners[0].PID == worker.PID
	switch {
	case !worker.isHalted():
		p.setHolds(states.Number{})
	case isOnlyOwner && g.Lacks.N > 0:
		p.setHolds(g.Lacks)
	}

	switch kind := worker.report.Fault.Kind; {
	case worker.report.Fault.SQLState == errtext.ReadOnlyTransaction:
		p.Remedies = []Remedy{reconnectRemedy(worker)}
	case kind == presence.Audit:
		p.Remedies = auditRemedies(worker, advice.fix)
	case kind == presence.Unannounced && f.Notify == "off":
		p.Remedies = []Remedy{{"Turn notifications on", "outbox migrate notify gated"}}
	case kind == presence.Unannounced && f.Notify == schema.Missing:
		p.Remedies = []Remedy{{"Restore the trigger", "outbox migrate up"}}
	}
	return p
}

// reconnectRemedy is the remedy for sessions that are still read-only, because they began under a
// read-only default that has since been removed.
func reconnectRemedy(worker Session) Remedy {
	const reconnect = "A pooler keeps sessions that began read-only. Let it reconnect (PgBouncer: RECONNECT)"
	if worker.User == "" {
		return thenCheck(reconnect)
	}
	return Remedy{
		When: reconnect + ", or end the idle sessions of the worker's role until this problem is gone",
		Command: "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle'" +
			" AND usename = " + words.SQLLiteral(worker.User) + " AND application_name !~ '^outbox/(owner|listener|gate)';",
	}
}

// auditRemedies returns a specific remedy for a failing insert into audit.events, or general if the
// cause is not recognised.
func auditRemedies(worker Session, general Remedy) []Remedy {
	fault := worker.report.Fault
	switch {
	case fault.SQLState == errtext.UndefinedTable:
		return []Remedy{{
			When:    "If the table was renamed, rename it back. Otherwise create it, as the schema's owner",
			Command: "outbox audit create",
		}}
	case fault.SQLState == errtext.InsufficientPrivilege && worker.User != "":
		role := pgx.Identifier{worker.User}.Sanitize()
		grant := fmt.Sprintf("GRANT USAGE ON SCHEMA audit TO %s; GRANT INSERT ON audit.events TO %[1]s;", role)
		return []Remedy{{"As the owner of the audit, run", grant}}
	case fault.Check != "":
		drop := "ALTER TABLE audit.events DROP CONSTRAINT " + pgx.Identifier{fault.Check}.Sanitize() + ";"
		return []Remedy{{"Correct that constraint. If it is a mistake, drop it", drop}}
	}
	return []Remedy{general}
}
