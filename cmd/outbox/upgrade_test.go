package main

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outbox/outbox/migrations"
)

var upgrade = flag.Bool("upgrade", false, "run TestUpgrade, which builds the last release from the git history")

const (
	lastRelease = "d6a5c46"
	lastSchema  = 15
)

// TestUpgrade replaces the last release by this build and back, while events are published.
func TestUpgrade(t *testing.T) {
	if !*upgrade {
		t.Skip("make test/upgrade runs it")
	}
	old := buildRelease(t)
	for name, story := range map[string]func(*rollout, build){
		"one subscriber":           upgradeOne,
		"several subscribers":      upgradeSeveral,
		"back to stay":             func(r *rollout, old build) { rollBack(r, old, false) },
		"back and forward again":   func(r *rollout, old build) { rollBack(r, old, true) },
		"old beside a named group": oldBesideGroup,
		"into a group and back":    intoGroupAndBack,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story(newRollout(t, old), old)
		})
	}
}

func buildRelease(t *testing.T) build {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec",
		`git -C ../.. archive "$1" | tar -x -C "$2"; cd "$2"; go build -trimpath -o bin/ ./cmd/outbox`, "sh", lastRelease, dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build release %s, which the git history must have: %v\n%s", lastRelease, err, out)
	}
	return build(filepath.Join(dir, "bin", "outbox"))
}

// Old and new replicas of a lone subscriber share the work.
func upgradeOne(r *rollout, old build) {
	first := r.worker(old, "", "a")
	r.trouble("a")
	r.do(thisBuild, "migrate up")
	second := r.worker(thisBuild, "", "a")
	r.flows(first, "a")
	r.flows(second, "a")
	first.stop()
	r.trouble("a")
	third := r.worker(old, "", "a")
	r.flows(third, "a")
	second.stop()
	r.trouble("a")
	r.flows(r.worker(thisBuild, "", "a"), "a")
	r.finish(thisBuild, "a")
}

// New replicas of several subscribers stand by until the old ones have stopped.
func upgradeSeveral(r *rollout, old build) {
	first, second := r.worker(old, "", "a", "b", "c"), r.worker(old, "", "a", "b", "c")
	r.trouble("a", "b", "c")
	r.do(old, "pause c")
	r.trouble("a", "b")
	r.do(thisBuild, "migrate up")
	third := r.worker(thisBuild, "", "a", "b", "c")
	first.stop()
	r.flows(second, "a")
	if n := r.calls(third, "a"); n > 0 {
		r.Errorf("the new worker delivered %d events beside an old one", n)
	}
	second.stop()
	r.flows(third, "a")
	r.trouble("a", "b")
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
	r.trouble("a", "b", "c")
	r.do(thisBuild, "pause c")
	r.flows(first, "a")
	r.trouble("a", "b")
	r.flows(first, "a")
	second := r.worker(old, "", "a", "b", "c")
	first.stop()
	r.trouble("a", "b")
	operator := old
	if forward {
		operator = thisBuild
		third := r.worker(thisBuild, "", "a", "b", "c")
		second.stop()
		r.flows(third, "a")
	} else {
		for range migrations.Latest - lastSchema {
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
	r.trouble("a", "b")
	named.stop()
	dead := r.trouble("a")
	r.do(old, fmt.Sprintf("dead discard %d --yes", dead))
	r.discarded = delivery{"a", dead}
	r.flows(unnamed, "a")
	r.do(old, "archive --older-than 1ms")
	r.worker(thisBuild, "--group search", "b")
	r.finish(old, "a", "b")
}

func intoGroupAndBack(r *rollout, old build) {
	first := r.worker(old, "", "a")
	r.trouble("a")
	first.stop()
	r.do(thisBuild, "migrate up")
	r.do(thisBuild, "group rename '' billing")
	second := r.worker(thisBuild, "--group billing", "a")
	r.trouble("a")
	r.flows(second, "a")
	second.stop()
	r.do(thisBuild, "group rename billing ''")
	for range migrations.Latest - lastSchema {
		r.do(thisBuild, "migrate down")
	}
	r.flows(r.worker(old, "", "a"), "a")
	r.finish(old, "a")
}
