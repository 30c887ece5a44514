package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// selection chooses tests by their tier and their folder.
type selection struct{ tiers, in, except []string }

func (s selection) has(t test) bool {
	inTier := slices.ContainsFunc(t.tiers, func(name string) bool { return slices.Contains(s.tiers, name) })
	return inTier && slices.ContainsFunc(s.in, t.isIn) && !slices.ContainsFunc(s.except, t.isIn)
}

// isIn reports whether a pattern such as ./e2e or ./poller/... has the test's folder.
func (t test) isIn(pattern string) bool {
	folder := path.Dir(t.file)
	tree, isTree := strings.CutSuffix(pattern, "/...")
	tree = path.Clean(tree)
	return folder == tree || isTree && (tree == "." || strings.HasPrefix(folder, tree+"/"))
}

// batch is what one `go test` runs: the tests in go.work's modules, or in one other module.
type batch struct {
	module string // the folder of a module outside go.work, or "."
	tests  []test
}

// batches returns the selected tests. It refuses a tier or folder that matches no test at all, so
// that a misspelt name cannot pass.
func (s selection) batches(all []test) ([]batch, error) {
	for _, name := range s.tiers {
		if !slices.ContainsFunc(all, func(t test) bool { return slices.Contains(t.tiers, name) }) {
			return nil, fmt.Errorf("no test belongs to the tier %q", name)
		}
	}
	for _, pattern := range slices.Concat(s.in, s.except) {
		if !slices.ContainsFunc(all, func(t test) bool { return t.isIn(pattern) }) {
			return nil, fmt.Errorf("%s has no tests", pattern)
		}
	}
	work, err := os.ReadFile("go.work")
	if err != nil {
		return nil, fmt.Errorf("run it in the root of the repository: %w", err)
	}
	workspace := strings.Fields(string(work))
	byModule := map[string][]test{}
	for _, t := range all {
		if !s.has(t) {
			continue
		}
		module := moduleOf(path.Dir(t.file))
		if slices.Contains(workspace, "./"+module) {
			module = "."
		}
		byModule[module] = append(byModule[module], t)
	}
	if len(byModule) == 0 {
		return nil, fmt.Errorf("no test in %s belongs to the tiers %s", s.in, s.tiers)
	}
	var batches []batch
	for _, module := range slices.Sorted(maps.Keys(byModule)) {
		batches = append(batches, batch{module, byModule[module]})
	}
	return batches, nil
}

// moduleOf returns the nearest folder with a go.mod.
func moduleOf(folder string) string {
	_, err := os.Stat(filepath.Join(folder, "go.mod"))
	if err == nil || folder == "." {
		return folder
	}
	return moduleOf(path.Dir(folder))
}

// command returns the `go test` that runs the batch. Tests of other tiers skip themselves. Only the
// default tests call nothing that could skip them, so -run has to leave those out.
func (b batch) command(o options) *exec.Cmd {
	packages := map[string]bool{}
	var names []string
	for _, t := range b.tests {
		packages[path.Dir(t.file)] = true
		names = append(names, t.name)
	}
	args := []string{"test", "-json"}
	if !slices.Contains(o.tiers, string(tier.Default)) {
		args = append(args, "-run=^("+strings.Join(names, "|")+")$")
	}
	for _, folder := range slices.Sorted(maps.Keys(packages)) {
		inModule := strings.TrimPrefix("./"+folder, "./"+b.module+"/")
		if folder == b.module {
			inModule = "."
		}
		args = append(args, "./"+path.Clean(inModule))
	}
	cmd := exec.Command("go", append(args, o.goFlags...)...)
	cmd.Dir = b.module
	cmd.Env = append(cmd.Environ(), tier.Variable+"="+strings.Join(o.tiers, ","))
	if b.module != "." {
		// These modules test files outside of themselves, where Go's test cache sees no change.
		cmd.Env = append(cmd.Env, "GOWORK=off", "GOFLAGS="+os.Getenv("GOFLAGS")+" -count=1")
	}
	return cmd
}
