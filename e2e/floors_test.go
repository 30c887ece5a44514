package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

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

// TestVersionFloors checks that a module which services import raises none of their dependencies
// without a reason. It also covers tracing/sdktest, which must test the oldest OpenTelemetry.
func TestVersionFloors(t *testing.T) {
	t.Parallel()
	requirement := regexp.MustCompile(`(?m)^(?:\t//.*\n)*(?:\t|require )(\S+) (v\S+).*`)
	library := moduleGraph(t, ".")
	for _, folder := range []string{
		".", "asynqarchive", "metrics", "tracing/sdktest",
		"sink/kafka", "sink/nats", "sink/rabbitmq", "sink/redis", "sink/watermill",
	} {
		graph := moduleGraph(t, folder)
		for _, match := range requirement.FindAllStringSubmatch(unpinnedGoMod(t, folder), -1) {
			text := match[0]
			module := match[1]
			version := match[2]
			edge := " " + module + "@" + version + "\n"
			// Each count includes the requirement itself.
			justified := strings.Count(graph, edge) > 1 || folder != "." && strings.Contains(library, edge)
			if strings.Contains(text, "// v") {
				justified = strings.Count(text, version) > 1
			}
			if !justified {
				t.Errorf("%s/go.mod: got %q, want the version that its comment names, or without a comment "+
					"the one that a dependency requires: `go get` would raise it in every service",
					folder, strings.TrimSpace(text))
			}
		}
	}
}

// unpinnedGoMod returns a module's go.mod without the requirements that a release adds.
func unpinnedGoMod(t *testing.T, folder string) string {
	t.Helper()
	return siblingRequirement.ReplaceAllString(documented.Read(t, filepath.Join("..", folder, "go.mod")), "")
}

// moduleGraph returns the output of `go mod graph` for a module outside the workspace.
func moduleGraph(t *testing.T, folder string) string {
	t.Helper()
	module := t.TempDir()
	err := os.CopyFS(module, fstest.MapFS{
		"go.mod": {Data: []byte(unpinnedGoMod(t, folder))},
		"go.sum": {Data: []byte(documented.Read(t, filepath.Join("..", folder, "go.sum")))},
	})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "-C", module, "mod", "graph")
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	graph, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("go mod graph in %s: %v\n%s", folder, err, graph)
	}
	return string(graph)
}
