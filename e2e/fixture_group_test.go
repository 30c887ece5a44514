package e2e_test

import (
	"cmp"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const (
	// defaultGroup is the group of each worker whose test leaves Config.Group empty.
	defaultGroup = "app"
	// unnamed is the Config.Group with which a test asks [configure] for the unnamed group.
	unnamed = "(unnamed)"
)

// orUnnamed returns the Config.Group for a group's real name, which may be empty.
func orUnnamed(group string) string { return cmp.Or(group, unnamed) }

// inBothGroups runs a test in a named group and in the unnamed one, which has other locks and
// subscriber names. The test gets the group's real name, and calls t.Parallel itself.
func inBothGroups(t *testing.T, test func(t *testing.T, group string)) {
	t.Parallel()
	t.Run("named", func(t *testing.T) { test(t, defaultGroup) })
	t.Run("unnamed", func(t *testing.T) { test(t, "") })
}

// These are conditions for [eventually]. published_at alone does not prove a delivery: a replay or
// a resend leaves it set, and an event can wait behind the failure of an earlier one.
const (
	isDelivered = `(published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox_owed w
		WHERE w.aggregate_id = outbox.aggregate_id
		  AND (w.outbox_id = outbox.id OR w.onward AND w.outbox_id < outbox.id)))`
	isUndelivered = "NOT " + isDelivered
)

// makeRetriesDue ends the backoff of all retries.
const makeRetriesDue = "UPDATE events.outbox_owed SET next_retry_at = now() WHERE next_retry_at < 'infinity'"

// awaitFailures waits until exactly n rows of events.outbox_failures match the condition in where.
func awaitFailures(t *testing.T, db *pgtest.DB, n int, where string) {
	t.Helper()
	awaitRows(t, db.Pool, "events.outbox_failures", n, where)
}

// checkFailures is like [awaitFailures], but does not wait.
func checkFailures(t *testing.T, db *pgtest.DB, n int, where string) {
	t.Helper()
	err := compareRows(t, db.Pool, "events.outbox_failures", n, where)
	if err != nil {
		t.Error(err)
	}
}

// checkNoAttemptUsed stops the worker, which then writes its history of failed calls, and checks
// that history. events.outbox_failures no longer has the failures of a delivered event.
func (r *running) checkNoAttemptUsed(db *pgtest.DB) {
	r.t.Helper()
	_ = r.stop() // The cleanup reports the error.
	err := compareRows(r.t, db.Pool, "events.outbox_attempt", 0, "free IS NOT TRUE")
	if err != nil {
		r.t.Errorf("%v: no failed call may count as an attempt", err)
	}
}
