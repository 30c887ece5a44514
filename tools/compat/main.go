// Command compat compares the public Go packages of a workspace with a baseline, by apidiff's
// rules. check.sh runs it.
package main

import (
	"errors"
	"flag"
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"os"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

func main() {
	update := flag.Bool("update", false, "write the baseline anew if the packages are compatible with it")
	flag.Parse()
	if flag.NArg() != 2 {
		fmt.Fprintln(os.Stderr, "usage: compat [--update] GO.WORK BASELINE")
		os.Exit(2)
	}
	err := check(flag.Arg(0), flag.Arg(1), *update)
	if err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
	fmt.Println("ok  \tthe Go packages are compatible with", flag.Arg(1))
}

func check(workFile, baselineFile string, update bool) error {
	text, err := os.ReadFile(baselineFile)
	if err != nil {
		return err
	}
	code, err := loadWorkspace(workFile, baselinePaths(text))
	if err != nil {
		return err
	}
	current := code.packages
	promised, err := readBaseline(text, current)
	if err != nil {
		return fmt.Errorf("read %s: %w", baselineFile, err)
	}
	if len(promised) == 0 && !update {
		return fmt.Errorf("%s has no packages", baselineFile)
	}
	if changes := incompatible(promised, current); len(changes) > 0 {
		return errors.New("incompatible changes; keep the old name and deprecate it:\n\t" + strings.Join(changes, "\n\t"))
	}
	if !update {
		return nil
	}
	text, err = writeBaseline(current, slices.Concat(code.borrowed, internalNames(promised)))
	if err != nil {
		return err
	}
	return os.WriteFile(baselineFile, text, 0o644)
}

// incompatible returns a line for each change that breaks a user of the promised packages.
func incompatible(promised, current packageSet) (lines []string) {
	for path, old := range promised {
		now := current[path]
		if now == nil {
			lines = append(lines, path+": package removed")
			continue
		}
		for _, change := range apidiff.Changes(old, now).Changes {
			if !change.Compatible && !newerSchema(change, old, now) {
				lines = append(lines, path+": "+change.Message)
			}
		}
	}
	slices.Sort(lines)
	return lines
}

// newerSchema reports whether a change only raises migrations.Latest.
func newerSchema(change apidiff.Change, old, now *types.Package) bool {
	if old.Path() != module+"/migrations" || !strings.HasPrefix(change.Message, "Latest: value changed") {
		return false
	}
	latest := func(p *types.Package) constant.Value { return p.Scope().Lookup("Latest").(*types.Const).Val() }
	return constant.Compare(latest(now), token.GTR, latest(old))
}
