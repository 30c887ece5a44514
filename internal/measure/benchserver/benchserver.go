// Package benchserver provides the PostgreSQL of the benchmarks: a private one, or the user's.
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

	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// Variable may hold the address of a server to measure. Otherwise a private one is started.
const Variable = "OUTBOX_BENCH_DATABASE_URL"

// settings of a private server avoid checkpoints, which would slow down one side of a comparison.
var settings = map[string]string{
	"shared_buffers":     "512MB",
	"min_wal_size":       "1GB",
	"max_wal_size":       "8GB",
	"checkpoint_timeout": "1h",
}

// Server starts when Address is first called.
type Server struct {
	// Name begins each line about the progress of the start.
	Name string
	// Settings are added to those of a private server.
	Settings map[string]string
	// Patience bounds the start.
	Patience time.Duration

	mu      sync.Mutex
	address string
	stop    func() error
	warm    bool
	err     error // of the only attempt to start
}

// Address returns a connection string: the value of [Variable], or a URL.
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
	ctx, cancel := context.WithTimeout(context.Background(), s.Patience)
	defer cancel()
	progress := func(line string) { fmt.Fprintf(os.Stderr, "%s: %s\n", s.Name, line) }
	private, err := temppg.Start(ctx, temppg.Options{Durable: true, Settings: all, Progress: progress, Instead: Variable})
	if err != nil {
		return err
	}
	s.stop = private.Stop
	s.address = private.URL("postgres")
	return nil
}

// warmSegments is how many segments of the log, of 16 MB each, Warm prepares.
const warmSegments = 32

// Warm makes a private server create segments of its log, which a checkpoint then keeps for reuse.
// A new server stalls all commits for each segment that it creates, so the first side of a
// comparison would be the slowest. Warm does nothing to the user's server, or a second time.
func (s *Server) Warm(ctx context.Context) error {
	address, err := s.Address()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stop == nil || s.warm {
		return nil
	}
	s.warm = true
	conn, err := pgx.Connect(ctx, address)
	if err != nil {
		return fmt.Errorf("warm the server: %w", err)
	}
	defer conn.Close(ctx)
	nextSegment := "SELECT pg_logical_emit_message(false, 'warm', ''), pg_switch_wal();"
	_, err = conn.Exec(ctx, strings.Repeat(nextSegment, warmSegments)+"CHECKPOINT")
	if err != nil {
		return fmt.Errorf("warm the server: %w", err)
	}
	return nil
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
