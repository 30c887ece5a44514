package brokertest

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

var events = flag.Int("events", 4000, "how many events TestKilledProgram publishes")

// build compiles the CLI, which is in another module, and returns the path of the binary.
func build(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "outbox")
	cmd := exec.Command("go", "build", "-ldflags=-s -w", "-o", file, ".")
	cmd.Dir = "../../cmd/outbox"
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	return file
}

// run starts the CLI with a sink at address.
func run(t *testing.T, program string, db *pgtest.DB, address string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(program, "run", "--sink", "events="+address, "--database-url", db.URL, "--log-level", "error")
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return cmd
}

// TestKilledProgram publishes events of many aggregates while the CLI is repeatedly killed with
// SIGKILL, connections are cut, and the broker is restarted. An independent consumer checks the
// delivered messages.
func TestKilledProgram(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	program := build(t)
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			network := b.Behind(t)
			cmd := run(t, program, db, b.Address)
			end := func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
			}
			t.Cleanup(func() { end() })
			const (
				steps      = 20
				aggregates = 500
			)
			for step := range steps {
				each := *events / steps
				if _, err := db.Pool.Exec(t.Context(), publish, step*each+1, (step+1)*each, aggregates); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
				switch step {
				case 2, 5, 8, 12:
					end()
					cmd = run(t, program, db, b.Address)
				case 3, 7, 16, 18:
					network.Cut()
					time.Sleep(50 * time.Millisecond)
					network.Heal()
				case 10:
					b.Stop()
				case 14:
					b.Start()
				}
			}
			waitUntil(t, db, *events, "published_at IS NOT NULL")
			checkArrived(t, b.Read(t), *events)
		})
	}
}
