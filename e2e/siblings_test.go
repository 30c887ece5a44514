package e2e_test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
)

var siblingRequirement = regexp.MustCompile(`(?m)^(?:\t|require )(github\.com/outbox/outbox\S* v\S+).*\n`)

// TestSiblingsAreNotPinned fails after a plain `go mod tidy`, which would give @latest a stale
// engine. Only the commit of a release has such requirements, and its go.work replaces them.
func TestSiblingsAreNotPinned(t *testing.T) {
	t.Parallel()
	workspace := documented.Read(t, "../go.work")
	folders := regexp.MustCompile(`(?m)^\t(\.\S*)$`).FindAllStringSubmatch(workspace, -1)
	if len(folders) == 0 {
		t.Fatal("found no modules in go.work")
	}
	for _, folder := range folders {
		file := documented.Read(t, filepath.Join("..", folder[1], "go.mod"))
		for _, requirement := range siblingRequirement.FindAllStringSubmatch(file, -1) {
			if !strings.Contains(workspace, requirement[1]+" =>") {
				t.Errorf("%s/go.mod requires %s, want none of our modules: run `make tidy`", folder[1], requirement[1])
			}
		}
	}
}
