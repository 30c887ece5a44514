package main

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// lastCommit is of the only release whose workers may run beside those of this build.
const (
	lastCommit = "d6043588"
	lastSchema = 29
)

// TestUpgrade replaces the last release by this build and back, while events are published. No
// story may lose, repeat or reorder an event.
func TestUpgrade(t *testing.T) {
	tier.In(t, tier.Upgrade)
	// Build before any story runs, because the compiler would starve it of CPU.
	old := build(documented.BuildRelease(t, "../..", lastCommit))
	for name, story := range map[string]func(*rollout, build){
		"a group, and back":      upgradeAndRollBack,
		"one subscriber":         func(r *rollout, old build) { shareWork(r, old, "a") },
		"several subscribers":    func(r *rollout, old build) { shareWork(r, old, "a", "b", "c") },
		"back to stay":           func(r *rollout, old build) { rollBack(r, old, false) },
		"back and forward again": func(r *rollout, old build) { rollBack(r, old, true) },
		"named groups":           upgradeGroups,
		"an added type":          deployAddedType,
		"a dropped type":         dropTypeByRollback,
		"a rename and a move":    renameAndMove,
		"a moved pattern":        movePatternBackAndForth,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story(newRollout(t, old), old)
		})
	}
}

// A group is upgraded and rolled back while it has waiting events, retries and dead letters.
func upgradeAndRollBack(r *rollout, old build) {
	const billing = "--group billing --since 1h"
	running := r.worker(old, billing, "a", "b")
	r.causeFailures("a", "b")
	r.do(old, "pause billing/b")
	r.do(thisBuild, "migrate up")
	for _, next := range []build{thisBuild, old} {
		r.flows(running, "a")
		previous := running
		running = r.worker(next, billing, "a", "b")
		previous.stop()
		r.causeFailures("a")
	}
	r.do(old, "resume billing/b")
	r.finish(old, "a", "b")
}

// Without a group, the replicas of both releases share the work too.
func shareWork(r *rollout, old build, sinks ...string) {
	running := r.worker(old, "", sinks...)
	r.causeFailures(sinks...)
	r.do(thisBuild, "migrate up")
	for _, next := range []build{thisBuild, old, thisBuild} {
		previous := running
		running = r.worker(next, "", sinks...)
		r.flows(running, "a")
		r.flows(previous, "a")
		previous.stop()
		r.causeFailures(sinks...)
	}
	r.finish(thisBuild, sinks...)
}

// The pause keeps events unpublished that the other subscribers have got or failed.
func rollBack(r *rollout, old build, forward bool) {
	r.do(thisBuild, "migrate up")
	first := r.worker(thisBuild, "", "a", "b", "c")
	r.causeFailures("a", "b", "c")
	r.do(thisBuild, "pause c")
	r.flows(first, "a")
	r.causeFailures("a", "b")
	r.flows(first, "a")
	second := r.worker(old, "", "a", "b", "c")
	first.stop()
	r.causeFailures("a", "b")
	operator := old
	if forward {
		operator = thisBuild
		third := r.worker(thisBuild, "", "a", "b", "c")
		second.stop()
		r.flows(third, "a")
	} else {
		for range migrations.Latest - lastSchema {
			r.do(thisBuild, "migrate down --yes")
		}
		r.do(old, "migrate up")
	}
	r.do(operator, "resume c")
	r.finish(operator, "a", "b", "c")
}

// Named groups are upgraded one by one. One of them is down during the migration. The workers have
// only the function grants that their release needs, and must still publish scheduled events.
func upgradeGroups(r *rollout, old build) {
	role, asWorker := r.db.AsRole(r.T)
	r.db.Exec(r.T, fmt.Sprintf(`GRANT USAGE ON SCHEMA events TO %s; GRANT ALL ON ALL TABLES IN SCHEMA events TO %[1]s;
		GRANT SELECT ON ALL SEQUENCES IN SCHEMA events TO %[1]s`, role))
	r.db.Exec(r.T, "GRANT EXECUTE ON FUNCTION events.outbox_move_due TO "+role)
	billing := "--database-url " + asWorker.URL + " --group billing --since 1h"
	search := "--database-url " + asWorker.URL + " --group search --since 1h"
	oldBilling := r.worker(old, billing, "a", "b")
	oldSearch := r.worker(old, search, "c")
	r.causeFailures("a", "b", "c")
	oldSearch.stop()
	r.do(thisBuild, "migrate up")
	r.publishScheduled()
	r.causeFailures("a", "b")
	newBilling := r.worker(thisBuild, billing, "a", "b")
	oldBilling.stop()
	r.flows(newBilling, "a")
	r.flows(r.worker(old, search, "c"), "c")
	r.causeFailures("a", "b", "c")
	r.finish(thisBuild, "a", "b", "c")
}

// The old release skips the type that the new one adds, beside a relay of all types.
func deployAddedType(r *rollout, old build) {
	r.do(thisBuild, "migrate up")
	relay := r.worker(old, "--group relay --since 1h", "b")
	first := r.worker(old, "--group shop --since 1h --sink-types a=Paid", "a")
	r.worker(thisBuild, "--group shop --sink-types a=Paid,Refunded", "a")
	r.mu.Lock()
	r.fixed["Refunded"] = true
	r.mu.Unlock()
	var last int64
	for range 20 {
		// An aggregate of their own, where no other type overtakes.
		last = r.publish(100, "Refunded")
	}
	eventually(r.T, r.db, true, "SELECT published_at IS NOT NULL FROM events.outbox WHERE id = $1", last)
	show := "events show " + strconv.FormatInt(last, 10)
	advises(r.T, r.db, show, "relay/b: delivered", "shop/a: waiting (a new version")
	first.stop()
	r.flows(relay, "b")
	r.finish(thisBuild, "a", "b")
	advises(r.T, r.db, show, "relay/b: delivered", "shop/a: delivered")
}

// The old release drops a type that the new one has had, beside a relay of all types.
func dropTypeByRollback(r *rollout, old build) {
	const both = "--group shop --since 1h --sink-types a=Paid,Refunded"
	r.fixed["Refunded"] = true
	r.do(thisBuild, "migrate up")
	r.worker(old, "--group relay --since 1h", "b")
	first := r.worker(thisBuild, both, "a")
	r.publish(100, "Refunded")
	r.flows(first, "a")
	second := r.worker(old, "--group shop --sink-types a=Paid", "a")
	first.stop()
	r.flows(second, "a")
	last := r.publish(100, "Refunded")
	eventually(r.T, r.db, true, "SELECT published_at IS NOT NULL FROM events.outbox WHERE id = $1", last)
	advises(r.T, r.db, "status", "1 event waits for a new version of shop/a", "outbox group forget-standby shop")
	r.worker(thisBuild, both, "a")
	second.stop()
	r.finish(thisBuild, "a", "b")
}

// sinkOf returns the flags of a sink that posts to the receiver a.
func (r *rollout) sinkOf(name, types string) string {
	return fmt.Sprintf(" --sink %s=%s/a --sink-types %[1]s=%[3]s", name, r.url, types)
}

// replace deploys a release in place of the running worker, and publishes refunds meanwhile.
func (r *rollout) replace(running deployedWorker, b build, flags string) deployedWorker {
	next := r.worker(b, flags)
	r.publish(100, "Refunded")
	r.flows(running, "a")
	running.stop()
	r.publish(100, "Refunded")
	r.flows(next, "a")
	return next
}

// The new release renames one sink, and moves a type of another to a third. All three post to the
// same receiver.
func renameAndMove(r *rollout, old build) {
	before := "--group shop --since 1h" + r.sinkOf("z", "Paid,Fails,Dies") + r.sinkOf("y", "Other,Refunded")
	after := "--group shop --sink-former-name a=z --sink-former-subscriber x=y" +
		r.sinkOf("a", "Paid,Fails,Dies") + r.sinkOf("y", "Other") + r.sinkOf("x", "Refunded")
	r.fixed["Refunded"] = true
	running := r.worker(old, before)
	r.publish(101, "Fails")
	r.do(thisBuild, "migrate up")
	running = r.replace(running, thisBuild, after)
	running = r.replace(running, old, before)
	r.replace(running, thisBuild, after)
	r.finish(thisBuild, "a")
}

// Each version of Outbox reverts a move that the other has made.
func movePatternBackAndForth(r *rollout, old build) {
	before := "--group shop --since 1h" + r.sinkOf("a", "Paid,Fails,Dies,Other,Refund*")
	after := "--group shop --since 1h" + r.sinkOf("a", "Paid,Fails,Dies,Other")
	r.fixed["Refunded"] = true
	running := r.replace(r.worker(old, before), old, after+r.sinkOf("x", "Refund*")+" --sink-former-subscriber x=a")
	r.do(thisBuild, "migrate up")
	running = r.replace(running, thisBuild, before)
	running = r.replace(running, thisBuild, after+r.sinkOf("y", "Refund*")+" --sink-former-subscriber y=a")
	r.replace(running, old, before)
	r.finish(thisBuild, "a")
}
