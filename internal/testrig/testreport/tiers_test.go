package main

import (
	"go/build"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/testrig/tier"
)

const root = "../../.."

// selectionsOf returns what the calls of testreport in a script select. The script must do all its
// work through make, which is told to print its commands instead of running them.
func selectionsOf(t *testing.T, script string) []selection {
	t.Helper()
	dryRun := exec.CommandContext(t.Context(), script)
	dryRun.Dir = root
	dryRun.Env = append(dryRun.Environ(), "MAKEFLAGS=n")
	commands, err := dryRun.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, commands)
	}
	var selections []selection
	for line := range strings.Lines(string(commands)) {
		_, args, found := strings.Cut(line, "bin/testreport -")
		if !found {
			continue
		}
		args, _, _ = strings.Cut("-"+args, " -- ")
		words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+args).Output()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		o, err := parseOptions(strings.Split(string(words), "\n"))
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		selections = append(selections, o.selection)
	}
	return selections
}

// TestEveryTestRuns checks that .ci/run runs each test of the gate, and that .ci/full runs each
// other test in every tier that the test names.
func TestEveryTestRuns(t *testing.T) {
	tests, err := findTests(root)
	if err != nil || len(tests) == 0 {
		t.Fatalf("%d tests: %v", len(tests), err)
	}
	gate := selectionsOf(t, ".ci/run")
	full := selectionsOf(t, ".ci/full")
	linux := build.Default
	linux.GOOS = "linux"

	for _, found := range tests {
		compiled, err := linux.MatchFile(filepath.Join(root, path.Dir(found.file)), path.Base(found.file))
		if !compiled {
			t.Errorf("%s: a build constraint hides %s from CI: %v", found.file, found.name, err)
		}
		for _, name := range found.tiers {
			runs := full
			if name == string(tier.Gate) {
				runs = gate
			}
			inTier := test{file: found.file, tiers: []string{name}}
			if !slices.ContainsFunc(runs, func(s selection) bool { return s.has(inTier) }) {
				t.Errorf("%s: nothing runs %s in the tier %s", found.file, found.name, name)
			}
		}
	}
}
