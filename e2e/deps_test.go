package e2e_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestDependencies checks that optional dependencies, such as broker clients, stay out of the
// packages that every service links.
func TestDependencies(t *testing.T) {
	t.Parallel()
	brokers := []string{"hibiken/asynq", "redis", "franz-go", "nats-io", "amqp091", "watermill"}
	for _, tt := range []struct {
		name     string
		packages []string
		linked   string
		not      []string // substrings of forbidden import paths
	}{
		{"the program", []string{"./cmd/outbox"}, "go.opentelemetry.io/otel/sdk/trace", []string{"hibiken/asynq", "kfake", "nats-server"}},
		{"a service that feeds NATS", []string{".", "./sink/nats"}, "github.com/nats-io/nats.go", []string{"redis", "franz-go", "nats-server"}},
		// Only OpenTelemetry's API is linked, because the service chooses the exporter.
		{
			"a service",
			[]string{".", "./tracing", "./sink", "./admin", "./audit", "./inbox"},
			"go.opentelemetry.io/otel/trace",
			append([]string{"go.opentelemetry.io/otel/sdk", "go.opentelemetry.io/otel/exporters", "go.opentelemetry.io/proto", "google.golang.org/", "prometheus", "testing", "outboxtest", "testdb", "goleak"}, brokers...),
		},
		{"make demo", []string{"./cmd/outbox/internal/demo/standalone"}, "github.com/pressly/goose/v3", append([]string{"cobra", "google.golang.org/", "prometheus"}, brokers...)},
		{"a service's tests", []string{"./outboxtest"}, "testing", append([]string{"goleak", "rapid", "lib/pq", "prometheus"}, brokers...)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			out, err := exec.CommandContext(t.Context(), "go", append([]string{"-C", "..", "list", "-deps"}, tt.packages...)...).Output()
			if err != nil {
				t.Fatalf("go list: %v", err)
			}
			linked := strings.Fields(string(out))
			for _, needed := range []string{"github.com/jackc/pgx/v5", tt.linked} {
				if !slices.Contains(linked, needed) {
					t.Fatalf("go list names %d packages, want %s among them: an incomplete list proves nothing", len(linked), needed)
				}
			}
			for _, p := range linked {
				if slices.ContainsFunc(tt.not, func(part string) bool { return strings.Contains(p, part) }) {
					t.Errorf("%s is linked, want none of %q: %v must not pull in unused libraries", p, tt.not, tt.packages)
				}
			}
		})
	}
}
