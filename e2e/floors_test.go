package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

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
		file, err := os.ReadFile(filepath.Join("..", folder, "go.mod"))
		if err != nil {
			t.Fatal(err)
		}
		graph := moduleGraph(t, folder)
		for _, match := range requirement.FindAllStringSubmatch(string(file), -1) {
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

// moduleGraph returns the output of `go mod graph` for a module outside the workspace.
func moduleGraph(t *testing.T, folder string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "-C", filepath.Join("..", folder), "mod", "graph")
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	graph, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("go mod graph in %s: %v\n%s", folder, err, graph)
	}
	return string(graph)
}
