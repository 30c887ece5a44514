// Package benchserver provides the PostgreSQL server for benchmarks. It starts a private server,
// unless the user names an existing one.
package benchserver

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/tempdb/shellenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// Variable is the environment variable for the connection URL of a server to measure. If it is
// empty, a private server is started.
const Variable = "OUTBOX_BENCH_DATABASE_URL"

// startTimeout bounds the start of a private server, which may need a download first.
const startTimeout = 5 * time.Minute

// settings configures a private server to avoid checkpoints, which would slow down only one side of
// a comparison.
var settings = map[string]string{
	"shared_buffers":     "512MB",
	"min_wal_size":       "1GB",
	"max_wal_size":       "8GB",
	"checkpoint_timeout": "1h",

	// Thirty workers must fit. Their sessions turn the counting of statements on.
	"max_connections":          "400",
	"shared_preload_libraries": "pg_stat_statements",
	"pg_stat_statements.track": "none",
}

// Server is a PostgreSQL server that starts on the first call of Address.
type Server struct {
	// NoVacuum turns autovacuum off on a private server. It would slow down only one side of a
	// comparison.
	NoVacuum bool
	// Settings holds additional PostgreSQL parameters for a private server.
	Settings map[string]string

	mu      sync.Mutex
	address string
	stop    func() error
	warm    bool
	err     error // the result of start, which is never retried
}

// Address returns the value of [Variable] if it is set, and otherwise the private server's URL.
func (s *Server) Address() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.address == "" && s.err == nil {
		s.err = s.start()
	}
	return s.address, s.err
}

func (s *Server) start() error {
	s.address = os.Getenv(Variable)
	if s.address != "" {
		return nil
	}
	all := maps.Clone(settings)
	maps.Copy(all, s.Settings)
	if s.NoVacuum {
		all["autovacuum"] = "off"
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	progress := func(line string) { fmt.Fprintln(os.Stderr, "bench:", line) }
	options := temppg.Options{Durable: true, Settings: all, Progress: progress, Instead: "set " + Variable + " to its URL"}
	private, err := temppg.Start(ctx, options)
	if err != nil && strings.Contains(err.Error(), "pg_stat_statements") { // not installed
		delete(all, "shared_preload_libraries")
		private, err = temppg.Start(ctx, options)
	}
	if err != nil {
		return err
	}
	shellenv.Hide() // The server lasts as long as the process, so nothing is restored.
	s.stop = private.Stop
	s.address = private.URL("postgres")
	return nil
}

// warmSegments is the number of 16 MB WAL segments that Warm creates.
const warmSegments = 32

// Warm makes a private server create WAL segments, which a checkpoint then keeps for reuse. A new
// server stalls all commits whenever it creates a segment, so the first side of a comparison would
// be the slowest. Warm does nothing on the user's server, or when it is called again. It returns
// the result of [Server.Address].
func (s *Server) Warm(ctx context.Context) (address string, err error) {
	address, err = s.Address()
	if err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stop == nil || s.warm {
		return address, nil
	}
	s.warm = true
	conn, err := pgx.Connect(ctx, address)
	if err != nil {
		return "", fmt.Errorf("warm the server: %w", err)
	}
	defer conn.Close(ctx)
	nextSegment := "SELECT pg_logical_emit_message(false, 'warm', ''), pg_switch_wal();"
	_, err = conn.Exec(ctx, strings.Repeat(nextSegment, warmSegments)+"CHECKPOINT")
	if err != nil {
		return "", fmt.Errorf("warm the server: %w", err)
	}
	return address, nil
}

// Close stops a private server.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stop == nil {
		return nil
	}
	return s.stop()
}
