package bench

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/benchserver"
)

// startTimeout is the time that a server may take to start.
const startTimeout = 5 * time.Minute

// shared is the default server.
var shared = server{Server: benchserver.Server{NoVacuum: true}}

// vacuumed is the server for long runs, which have no baseline. Autovacuum is on.
var vacuumed server

var budget = flag.Duration("for", -1, "how long to measure each workload; 0: each side drains one whole backlog; negative: the workload's own time")

// server starts at its first use.
type server struct {
	benchserver.Server
	opened *measure.Server
}

func (s *server) open(b *testing.B) *measure.Server {
	b.Helper()
	if s.opened == nil {
		address, err := s.Warm(b.Context())
		must(b, err)
		config, err := pgxpool.ParseConfig(address)
		if err != nil {
			b.Fatal(fmt.Errorf("%s: %w", benchserver.Variable, err))
		}
		s.opened = measure.NewServer(config)
	}
	return s.opened
}

// emptyDatabase creates a database on the default server, and drops it when the benchmark ends.
func emptyDatabase(b *testing.B) *pgxpool.Pool {
	b.Helper()
	ctx := b.Context()
	db, err := shared.open(b).CreateDatabase(ctx)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		if err := db.Drop(); err != nil {
			b.Error(err)
		}
	})
	pool, err := pgxpool.NewWithConfig(ctx, db.Config())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(pool.Close)
	return pool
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
	return m.Run()
}

func must(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}
