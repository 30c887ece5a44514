package main

import (
	"go/build"
	"go/version"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const root = "../../../.."

// dryRun returns the commands of a script. The script must do all its work through make, which is
// told to print its commands instead of running them.
func dryRun(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), script)
	cmd.Dir = root
	cmd.Env = append(cmd.Environ(), "MAKEFLAGS=n")
	commands, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, commands)
	}
	return string(commands)
}

// selectionsOf returns what the calls of testreport among the commands select.
func selectionsOf(t *testing.T, commands string) []selection {
	t.Helper()
	var selections []selection
	for line := range strings.Lines(commands) {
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

// TestEveryTestRuns checks that .ci/run runs each default test, and that .ci/full runs each
// other test in every tier that the test names.
func TestEveryTestRuns(t *testing.T) {
	installed.Linux(t, "the bash 4 of the scripts")
	tests, err := findTests(root)
	if err != nil || len(tests) == 0 {
		t.Fatalf("%d tests: %v", len(tests), err)
	}
	quick := selectionsOf(t, dryRun(t, ".ci/run"))
	commands := dryRun(t, ".ci/full")
	full := selectionsOf(t, commands)

	// The part "versions" also compiles the tests that need the newest Go.
	linux := build.Default
	linux.GOOS = "linux"
	_, toolchain, _ := strings.Cut(commands, "GOTOOLCHAIN=")
	toolchain, _, _ = strings.Cut(toolchain, " ")
	linux.BuildTags = []string{version.Lang(toolchain)}

	for _, found := range tests {
		compiled, err := linux.MatchFile(filepath.Join(root, path.Dir(found.file)), path.Base(found.file))
		if err != nil {
			t.Fatal(err)
		}
		if !compiled {
			t.Errorf("%s: a build constraint hides %s from CI", found.file, found.name)
		}
		for _, name := range found.tiers {
			runs := full
			if name == string(tier.Default) {
				runs = quick
			}
			inTier := test{file: found.file, tiers: []string{name}}
			if !slices.ContainsFunc(runs, func(s selection) bool { return s.has(inTier) }) {
				t.Errorf("%s: nothing runs %s in the tier %s", found.file, found.name, name)
			}
		}
	}
}
