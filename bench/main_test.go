package bench

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/outbox/outbox/internal/measure"
	"github.com/outbox/outbox/internal/measure/benchserver"
	"github.com/outbox/outbox/internal/measure/report"
)

const (
	// reportVariable names a file for the report. commandVariable is the command that the report
	// names.
	reportVariable  = "OUTBOX_BENCH_REPORT"
	commandVariable = "OUTBOX_BENCH_COMMAND"
	// patience bounds the start of the server, and the report.
	patience = 5 * time.Minute
)

// results are those of the last run of each workload.
var results []measure.Result

// shared is the server of all benchmarks. Autovacuum would slow down one side of a comparison only.
var shared = server{Server: benchserver.Server{Name: "bench", Patience: patience, Settings: map[string]string{"autovacuum": "off"}}}

// vacuumed is the server of long runs, which have no floor.
var vacuumed = server{Server: benchserver.Server{Name: "bench", Patience: patience}}

var budget = flag.Duration("for", -1, "how long to measure each workload; 0: each side drains one whole backlog; negative: the workload's own time")

// server starts at its first use.
type server struct {
	benchserver.Server
	opened *measure.Server
}

func (s *server) open(b *testing.B) *measure.Server {
	b.Helper()
	if s.opened == nil {
		address, err := s.Address()
		if err != nil {
			b.Fatal(err)
		}
		config, err := pgxpool.ParseConfig(address)
		if err != nil {
			b.Fatal(fmt.Errorf("%s: %w", benchserver.Variable, err))
		}
		s.opened = measure.NewServer(config)
	}
	return s.opened
}

func TestMain(m *testing.M) {
	measure.ServeProcess()
	os.Exit(runAll(m))
}

func runAll(m *testing.M) (code int) {
	defer func() { // also after a panic
		if err := errors.Join(shared.Close(), vacuumed.Close(), goleak.Find()); err != nil && code == 0 {
			fmt.Fprintf(os.Stderr, "bench: %v\n", err)
			code = 1
		}
	}()
	if code = m.Run(); code != 0 {
		return code
	}
	if err := writeReport(); err != nil {
		fmt.Fprintf(os.Stderr, "bench: %v\n", err)
		return 1
	}
	return 0
}

func writeReport() error {
	file := os.Getenv(reportVariable)
	if file == "" || len(results) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	commit, err := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("of unknown version")
	}
	environment, err := shared.opened.Environment(ctx, strings.TrimSpace(string(commit)))
	if err != nil {
		return err
	}
	return report.Report{Command: os.Getenv(commandVariable), Environment: environment, Results: results}.WriteMarkdown(file)
}
