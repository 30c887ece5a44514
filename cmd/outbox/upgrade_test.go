package main

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// pastRelease is a release that users upgrade from.
type pastRelease struct {
	commit  string
	schema  int
	stories map[string]func(r *rollout, old build)
}

// pastReleases lists the upgrade scenarios (stories) of each release. Each one costs CI some
// seconds, so a release has only those that depend on its own code or schema.
var pastReleases = []pastRelease{
	{"d6a5c46", 15, map[string]func(*rollout, build){
		"one subscriber":           upgradeOne,
		"several subscribers":      upgradeSeveral,
		"back to stay":             func(r *rollout, old build) { rollBack(r, old, false) },
		"back and forward again":   func(r *rollout, old build) { rollBack(r, old, true) },
		"old beside a named group": oldBesideGroup,
		"into a group and back":    intoGroupAndBack,
	}},
	{"eef4229", 18, map[string]func(*rollout, build){
		"one subscriber": upgradeOne,
		"named groups":   upgradeGroups,
		"an added type":  deployAddedType,
		"back to stay":   func(r *rollout, old build) { rollBack(r, old, false) },
	}},
	{"2e0f8cf", 25, map[string]func(*rollout, build){
		"a dropped type":      dropTypeByRollback,
		"a rename and a move": renameAndMove,
		"one subscriber":      upgradeOne,
		"named groups":        upgradeGroups,
		"an added type":       deployAddedType,
		"back to stay":        func(r *rollout, old build) { rollBack(r, old, false) },
	}},
	{"8984b64d", 26, map[string]func(*rollout, build){
		"a rename and a move": renameAndMove,
		"a moved pattern":     movePatternBackAndForth,
		"one subscriber":      upgradeOne,
		"named groups":        upgradeGroups,
		"an added type":       deployAddedType,
		"back to stay":        func(r *rollout, old build) { rollBack(r, old, false) },
	}},
	{"9097a3c6", 28, map[string]func(*rollout, build){
		"a group, and back":   upgradeAndRollBack,
		"a rename and a move": renameAndMove,
		"one subscriber":      upgradeOne,
		"named groups":        upgradeGroups,
		"an added type":       deployAddedType,
		"back to stay":        func(r *rollout, old build) { rollBack(r, old, false) },
	}},
	{"26651c40", 28, map[string]func(*rollout, build){
		"a group, and back":   upgradeAndRollBack,
		"a rename and a move": renameAndMove,
		"one subscriber":      upgradeOne,
		"named groups":        upgradeGroups,
		"an added type":       deployAddedType,
	}},
	{"33aeb459", 28, map[string]func(*rollout, build){
		"a group, and back":   upgradeAndRollBack,
		"a rename and a move": renameAndMove,
		"one subscriber":      upgradeOne,
		"named groups":        upgradeGroups,
		"an added type":       deployAddedType,
	}},
}

// TestUpgrade replaces each past release by this build and back, while events are published.
func TestUpgrade(t *testing.T) {
	tier.In(t, tier.Upgrade)
	for _, release := range pastReleases {
		t.Run(release.commit, func(t *testing.T) {
			// Build before any story runs, because the compiler would starve it of CPU.
			old := buildRelease(t, release.commit)
			t.Parallel()
			for name, story := range release.stories {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					story(newRollout(t, old, release), old)
				})
			}
		})
	}
}

// buildRelease runs the commands of the upgrade page, with this checkout in the place of GitHub.
func buildRelease(t *testing.T, commit string) build {
	checkout, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	commands := documented.Code(t, "../../docs/upgrading.md")["Special cases"][""] // the last block
	commands = strings.NewReplacer("https://github.com/outbox/outbox", `"$1"`, "9097a3c6", commit).Replace(commands)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", commands, "sh", checkout)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("build release %s, which the git history must have: %v\n%s", commit, err, out)
	}
	return build(filepath.Join(cmd.Dir, "outbox-"+commit))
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

// Old and new replicas of a lone subscriber share the work.
func upgradeOne(r *rollout, old build) {
	first := r.worker(old, "", "a")
	r.causeFailures("a")
	r.do(thisBuild, "migrate up")
	second := r.worker(thisBuild, "", "a")
	r.flows(first, "a")
	r.flows(second, "a")
	first.stop()
	r.causeFailures("a")
	third := r.worker(old, "", "a")
	r.flows(third, "a")
	second.stop()
	r.causeFailures("a")
	r.flows(r.worker(thisBuild, "", "a"), "a")
	r.finish(thisBuild, "a")
}

// New replicas of several subscribers stand by until the old ones have stopped.
func upgradeSeveral(r *rollout, old build) {
	first := r.worker(old, "", "a", "b", "c")
	second := r.worker(old, "", "a", "b", "c")
	r.causeFailures("a", "b", "c")
	r.do(old, "pause c")
	r.causeFailures("a", "b")
	r.do(thisBuild, "migrate up")
	third := r.worker(thisBuild, "", "a", "b", "c")
	first.stop()
	r.flows(second, "a")
	if n := r.calls(third, "a"); n > 0 {
		r.Errorf("the new worker delivered %d events beside an old one", n)
	}
	second.stop()
	r.flows(third, "a")
	r.causeFailures("a", "b")
	if n := r.calls(third, "c"); n > 0 {
		r.Errorf("the paused subscriber got %d events", n)
	}
	r.do(old, "resume c")
	r.finish(old, "a", "b", "c")
}

// The pause keeps events unpublished that the other subscribers have got or failed.
func rollBack(r *rollout, old build, forward bool) {
	r.mayRepeat = true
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
		for range migrations.Latest - r.release.schema {
			r.do(thisBuild, "migrate down")
		}
		r.do(old, "migrate up")
	}
	r.do(operator, "resume c")
	r.finish(operator, "a", "b", "c")
}

// The old worker publishes, and the old commands delete, while a named group is down.
func oldBesideGroup(r *rollout, old build) {
	r.do(thisBuild, "migrate up")
	unnamed := r.worker(old, "", "a")
	r.flows(unnamed, "a")
	named := r.worker(thisBuild, "--group search --since 1h", "b")
	r.causeFailures("a", "b")
	named.stop()
	dead := r.causeFailures("a")
	r.do(old, fmt.Sprintf("dead discard %d --yes", dead))
	r.discarded = delivery{"a", dead}
	r.flows(unnamed, "a")
	r.do(old, "archive --older-than 1ms")
	r.worker(thisBuild, "--group search", "b")
	r.finish(old, "a", "b")
}

func intoGroupAndBack(r *rollout, old build) {
	first := r.worker(old, "", "a")
	r.causeFailures("a")
	first.stop()
	r.do(thisBuild, "migrate up")
	r.do(thisBuild, "group rename '' billing")
	second := r.worker(thisBuild, "--group billing", "a")
	r.causeFailures("a")
	r.flows(second, "a")
	second.stop()
	r.do(thisBuild, "group rename billing ''")
	for range migrations.Latest - r.release.schema {
		r.do(thisBuild, "migrate down")
	}
	r.flows(r.worker(old, "", "a"), "a")
	r.finish(old, "a")
}

// Named groups are upgraded one by one. One of them is down during the migration. The workers have
// only the function grants that their release needs, and must still publish scheduled events.
func upgradeGroups(r *rollout, old build) {
	role, asWorker := r.db.AsRole(r.T)
	r.db.Exec(r.T, fmt.Sprintf(`GRANT USAGE ON SCHEMA events TO %s; GRANT ALL ON ALL TABLES IN SCHEMA events TO %[1]s;
		GRANT SELECT ON ALL SEQUENCES IN SCHEMA events TO %[1]s`, role))
	if r.release.schema >= 19 {
		r.db.Exec(r.T, "GRANT EXECUTE ON FUNCTION events.outbox_move_due TO "+role)
	}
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
// same receiver. Only the rollback to the old release may repeat events.
func renameAndMove(r *rollout, old build) {
	before := "--group shop --since 1h" + r.sinkOf("z", "Paid,Fails,Dies") + r.sinkOf("y", "Other,Refunded")
	after := "--group shop --sink-former-name a=z" + r.sinkOf("a", "Paid,Fails,Dies") + r.sinkOf("y", "Other") + r.sinkOf("x", "Refunded")
	r.fixed["Refunded"] = true
	running := r.worker(old, before)
	r.publish(101, "Fails")
	r.do(thisBuild, "migrate up")
	running = r.replace(running, thisBuild, after)
	r.checkOrder()
	r.mayRepeat = true
	running = r.replace(running, old, before)
	r.replace(running, thisBuild, after)
	r.finish(thisBuild, "a")
}

// Each version of Outbox reverts a move that the other has made, and no event is repeated. The old
// one moves a pattern without a declaration.
func movePatternBackAndForth(r *rollout, old build) {
	before := "--group shop --since 1h" + r.sinkOf("a", "Paid,Fails,Dies,Other,Refund*")
	after := "--group shop --since 1h" + r.sinkOf("a", "Paid,Fails,Dies,Other")
	r.fixed["Refunded"] = true
	running := r.replace(r.worker(old, before), old, after+r.sinkOf("x", "Refund*"))
	r.do(thisBuild, "migrate up")
	running = r.replace(running, thisBuild, before)
	running = r.replace(running, thisBuild, after+r.sinkOf("y", "Refund*")+" --sink-former-subscriber y=a")
	r.replace(running, old, before)
	r.finish(thisBuild, "a")
}
