package status

import (
	"testing"
)

// holdsLock is a session that holds one of the group's locks, but is not a worker.
func holdsLock(pid int32, application string) fact {
	return func(o *outbox) {
		o.group.lockHolders = append(o.group.lockHolders, Session{PID: pid, Application: application, User: "ada"})
	}
}

func TestLockHolders(t *testing.T) {
	t.Parallel()
	lockedOut := func(o *outbox) {
		holdsLock(31, "psql")(o)
		o.group.BlockedBy = &o.group.lockHolders[0]
		o.Workers.BlockedBy = o.group.BlockedBy
	}
	examples{
		"a session that is not a worker is to be ended": {
			given{holdsLock(31, "psql")},
			"stuck",
			says{"holds a lock of group shop: Session 31 (psql)", "1. End that session: `SELECT pg_terminate_backend(31);`"},
		},
		"one statement ends all holders": {
			given{holdsLock(31, "psql"), holdsLock(32, "")},
			"stuck",
			says{"Session 32 (ada)", "End those sessions: `SELECT pg_terminate_backend(31), pg_terminate_backend(32);`"},
		},
		"a holder that keeps all workers out is the cause of the outage": {
			given{down, lockedOut},
			"down",
			says{"is down: …Session 31 (psql)", "1. …pg_terminate_backend(31)", "!program again", "!forget", "!crashing"},
		},
		"for the unnamed group alone, the summary has the statement": {
			given{unnamedGroup, down, lockedOut},
			noProblem,
			says{"session 31 (psql, user ada)…SELECT pg_terminate_backend(31);\n", "!program again"},
		},
		"a holder that has not caused the outage is a second problem": {
			given{down, holdsLock(31, "psql")}, "down stuck", nil,
		},
		"a holder is reported before it makes a cron job miss its run": {
			given{betweenRuns, lockedOut}, "stuck", nil,
		},
	}.check(t)
}
