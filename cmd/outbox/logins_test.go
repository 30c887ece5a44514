package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const takeoverWarning = "takeover_not_permitted"

func workersFinding(t *testing.T, db *pgtest.DB) doctor.Finding {
	t.Helper()
	return findingOf(t, outboxOn(t, db, "doctor", "-o", "json"), "workers")
}

func TestReplicasWithAllLogins(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, logins := range pgtest.AllLogins() {
		t.Run(logins.Name, func(t *testing.T) {
			t.Parallel()
			checkReplicasWith(t, logins)
		})
	}
}

// The first replica sees that the second is active, so only the join makes it check the login.
func TestReplicasThatSeeButCannotTerminate(t *testing.T) {
	t.Parallel()
	checkReplicasWith(t, pgtest.Logins{SQL: "GRANT pg_read_all_stats TO {team}"})
}

// checkReplicasWith starts two healthy replicas, compares their warnings with those of doctor, and
// follows its advice.
func checkReplicasWith(t *testing.T, logins pgtest.Logins) {
	db := pgtest.Database(t)
	a, b := db.AsReplicas(t, logins)
	first := startWorker(t, a, "--sink", "discard")
	second := startWorker(t, b, "--sink", "discard")
	replicas := map[*running]pgtest.Access{first: logins.A, second: logins.B}
	for replica, access := range replicas {
		replica.stderr.waitFor(t, contains(`"has":32`))
		if !access.TakesOver() {
			replica.stderr.waitFor(t, contains(takeoverWarning))
		}
	}

	f := workersFinding(t, db)
	switch {
	case logins.A.TakesOver() && logins.B.TakesOver():
		expect.Equal(t, "the finding", f.Text, "2 workers deliver")
	case strings.Contains(logins.SQL, "SUPERUSER"), strings.Contains(logins.SQL, "NOINHERIT"):
		expect.Equal(t, "the result", f.Result, doctor.ResultNote)
		expect.Equal(t, "the remedy is a grant", strings.Contains(f.Do, "GRANT"), false, "no grant would help")
	default:
		expect.MustEqual(t, "the result", f.Result, doctor.ResultNote)
		wantText(t, f.Do, "GRANT pg_monitor, ") // A hosted server's administrator can grant that.
		db.Exec(t, f.Do)
		expect.Equal(t, "the finding after "+f.Do, workersFinding(t, db).Text, "2 workers deliver")
	}

	for replica, access := range replicas {
		want := 1
		if access.TakesOver() {
			want = 0
		}
		expect.Equal(t, "warnings of a replica", strings.Count(replica.stderr.String(), takeoverWarning), want)
	}
}

func TestStandbyWithAnotherLogin(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	a, b := db.AsReplicas(t, pgtest.Logins{})
	startWorker(t, a, "--sink", "discard", "--single")
	startWorker(t, b, "--sink", "discard", "--group", "other")
	expect.Equal(t, "the finding for two groups", workersFinding(t, db).Text, "2 workers deliver")

	standby := startWorker(t, b, "--sink", "discard", "--single")
	standby.stderr.waitFor(t, contains(takeoverWarning))
	f := workersFinding(t, db)
	expect.MustEqual(t, "the result", f.Result, doctor.ResultNote)
	db.Exec(t, f.Do)
	expect.Equal(t, "the finding after "+f.Do, workersFinding(t, db).Text, "2 workers deliver")
}

func TestHiddenWorkerIsNotCalledHealthy(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	worker, viewer := db.AsReplicas(t, pgtest.Logins{})
	startWorker(t, worker, "--sink", "discard")
	isHidden := func() bool {
		return strings.Contains(onTerminal(t, viewer, 200, "status"), "activity hidden")
	}

	expect.Equal(t, "status says that the activity is hidden", isHidden(), true)
	f := workersFinding(t, viewer)
	expect.MustEqual(t, "the result", f.Result, doctor.ResultUnknown)
	db.Exec(t, f.Do)
	expect.Equal(t, "status says so after "+f.Do, isHidden(), false)
	expect.Equal(t, "the finding after "+f.Do, workersFinding(t, viewer).Text, "a worker delivers")
}
