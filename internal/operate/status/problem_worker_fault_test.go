package status

import (
	"testing"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/schema"
)

// reports is a fault of the worker on web-1.
func reports(kind presence.FaultKind) fact {
	return func(o *outbox) { o.worker().report.Fault = presence.Fault{Kind: kind, Reason: "it broke"} }
}

// sqlState adds a code to the fault that the worker [reports].
func sqlState(code string) fact { return func(o *outbox) { o.worker().report.Fault.SQLState = code } }

func TestAdviceOnFaults(t *testing.T) {
	t.Parallel()
	role := func(name string) fact { return func(o *outbox) { o.worker().User = name } }
	violatesCheck := func(o *outbox) { o.worker().report.Fault.Check = "Broken" }
	examples{
		"failing marks forbid a restart": {
			given{reports(presence.Marks)}, "marks", says{"Do not restart", "connect as its role…`outbox doctor`"},
		},
		"a failing hook has its cause in the log": {
			given{reports(presence.Hook)}, "marks", says{"OnPublished fails", "Do not restart", "1. …settle_failing"},
		},
		"the holder of a row lock must be searched for": {
			given{reports(presence.LockedEvent)}, "marks", says{"Do not restart", "1. …pg_stat_activity"},
		},
		"failing fetches may lack a privilege": {
			given{reports(presence.Fetches)}, "worker", says{"cannot fetch", "`outbox doctor`"},
		},
		"a worker can see a copy that this role cannot": {
			given{reports(presence.Copy)}, "worker", says{"copy of production", "recovery.md"},
		},
		"a full pool needs free connections": {
			given{reports(presence.PoolFull)}, "worker", says{"1. Free the connections"},
		},
		"a worker without a session needs its direct address": {
			given{reports(presence.NoSession)}, "worker", says{"1. Make its direct address reachable"},
		},
		"a stalled output needs its reader": {
			given{reports(presence.Stalled)}, "worker", says{"1. Make that program read again"},
		},
		"lost notifications point to the direct address": {
			given{reports(presence.Polling), notify("off")}, "degraded", says{"1. Check its direct address"},
		},
		"a wrong clock is to be set, whatever the trigger does": {
			given{reports(presence.Clock), notify(schema.Missing)}, "degraded", says{"1. …`timedatectl set-ntp true`"},
		},
		"a newer release's fault counts as blocking": {
			given{reports("new")}, "worker", says{"reports: it broke", "1. Read the worker's log"},
		},

		"unannounced events point to the trigger": {
			given{reports(presence.Unannounced)}, "degraded", says{"1. Check the trigger"},
		},
		"notifications that are off are turned on": {
			given{reports(presence.Unannounced), notify("off")}, "degraded", says{"1. …`outbox migrate notify gated`"},
		},
		"a missing trigger is restored": {
			given{reports(presence.Unannounced), notify(schema.Missing)}, "degraded", says{"1. …`outbox migrate up`"},
		},

		"a missing audit table is created": {
			given{reports(presence.Audit), sqlState(errtext.UndefinedTable)}, "marks", says{"`outbox audit create`"},
		},
		"a missing privilege on the audit is granted": {
			given{reports(presence.Audit), sqlState(errtext.InsufficientPrivilege)},
			"marks",
			says{`GRANT USAGE ON SCHEMA audit TO "app"; GRANT INSERT ON audit.events TO "app";`},
		},
		"nothing is granted to an unknown role": {
			given{reports(presence.Audit), sqlState(errtext.InsufficientPrivilege), role("")},
			"marks",
			says{"1. Make audit.events accept"},
		},
		"a constraint of the audit is named": {
			given{reports(presence.Audit), violatesCheck}, "marks", says{"Do not restart", `DROP CONSTRAINT "Broken";`},
		},

		"sessions that stay read-only are ended, except those with the worker's locks": {
			given{reports(presence.Audit), sqlState(errtext.ReadOnlyTransaction), role("it's")},
			"marks",
			says{"pg_terminate_backend…state = 'idle' AND usename = 'it''s' AND application_name !~ '^outbox/(owner"},
		},
		"no session of an unknown role is ended": {
			given{reports(presence.Marks), sqlState(errtext.ReadOnlyTransaction), role("")},
			"marks",
			says{"RECONNECT", "!terminate"},
		},
	}.check(t)
}

func TestWhoReportsAFault(t *testing.T) {
	t.Parallel()
	cannotMark := reports(presence.Marks)
	pooledStandbyReports := func(kind presence.FaultKind) fact {
		return func(o *outbox) {
			standby(o)
			o.group.StandingBy[0].PID = 0
			o.group.StandingBy[0].report.Fault = presence.Fault{Kind: kind, Reason: "it broke too"}
		}
	}
	examples{
		"the problem names the group, the worker and its reason": {
			given{cannotMark},
			"marks",
			says{"A worker of group shop cannot mark events: The worker on web-1…reports: it broke.", "!other replicas"},
		},
		"the unnamed group is left out": {
			given{unnamedGroup, cannotMark}, "marks", says{"A worker cannot mark events"},
		},
		"replicas with the same fault share a problem": {
			given{cannotMark, pooledStandbyReports(presence.Marks)}, "marks", says{"1 of the other replicas"},
		},
		"each kind of fault has its problem": {
			given{cannotMark, pooledStandbyReports(presence.Clock)},
			"marks degraded",
			says{"on web-3 (process 103) reports"},
		},
		"a frozen worker's fault is out of date": {
			given{cannotMark, frozen}, "stuck", nil,
		},
		"the only worker holds up the group's backlog": {
			given{cannotMark, backlog(3)}, "marks", says{"[holds 3 events]"},
		},
		"without a backlog, it does not claim to hold up nothing": {
			given{cannotMark}, "marks", says{"![holds"},
		},
		"one of two replicas holds up an unknown share": {
			given{cannotMark, replica, backlog(3)}, "marks", says{"![holds"},
		},
		"a standby is not blamed for the backlog": {
			given{pooledStandbyReports(presence.NoSession), backlog(3)}, "worker", says{"![holds"},
		},
		"a degraded worker holds up nothing": {
			given{reports(presence.Clock), backlog(3)}, "degraded", says{"[holds 0 events]"},
		},
	}.check(t)
}

func TestExplainedFaults(t *testing.T) {
	t.Parallel()
	twoPhase := func(o *outbox) { o.TwoPhase = true }
	examples{
		"two-phase commit cannot notify":  {given{reports(presence.Unannounced), twoPhase}, noProblem, nil},
		"a copy is reported once":         {given{reports(presence.Copy), copyOfProduction}, "worker", says{"!it broke"}},
		"a lock explains a full pool":     {given{reports(presence.PoolFull), lockedTable}, "locked", nil},
		"a lock explains failing fetches": {given{reports(presence.Fetches), lockedTable}, "locked", nil},
		"a lock explains a locked event":  {given{reports(presence.LockedEvent), lockedEvent}, "locked", nil},
		"a lock explains no failing hook": {given{reports(presence.Hook), lockedTable}, "locked marks", nil},
		"a lock explains a lock timeout": {
			given{reports(presence.Audit), sqlState(errtext.LockNotAvailable), lockedTable}, "locked", nil,
		},
		"a lock explains no missing privilege": {
			given{reports(presence.Marks), sqlState(errtext.InsufficientPrivilege), lockedTable}, "locked marks", nil,
		},
		"a read-only database explains refused marks": {
			given{reports(presence.Marks), sqlState(errtext.ReadOnlyTransaction), readOnly}, "read_only", nil,
		},
	}.check(t)
}
