package measure

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/cputime"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// Fact is a property of the environment that affects the results, such as the PostgreSQL version.
type Fact struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Environment describes the server and this machine, without host names or paths. version is the
// version of Outbox.
func (s *Server) Environment(ctx context.Context, version string) (facts []Fact, err error) {
	var postgres, settings string
	var roundTrips []float64
	err = s.withConn(ctx, func(conn *pgx.Conn) error {
		for range 101 {
			began := time.Now()
			if err := conn.Ping(ctx); err != nil {
				return err
			}
			roundTrips = append(roundTrips, time.Since(began).Seconds())
		}
		return conn.QueryRow(ctx, `
			SELECT current_setting('server_version'), string_agg(name || ' = ' || current_setting(name), ', ' ORDER BY name)
			FROM unnest('{fsync, synchronous_commit, full_page_writes, shared_buffers, max_wal_size, autovacuum}'::text[]) name`,
		).Scan(&postgres, &settings)
	})
	if err != nil {
		return nil, fmt.Errorf("describe the server: %w", err)
	}
	return []Fact{
		{"date", time.Now().UTC().Format("2 January 2006, 15:04 MST")},
		{"machine", machine()},
		{"PostgreSQL", postgres},
		{"round trip", fmt.Sprintf("%.0f µs", stats.Median(roundTrips)*1e6)},
		{"settings", settings},
		{"Go", runtime.Version()},
		{"outbox", version},
	}, nil
}

// machine describes this machine. The CPU model and the memory size are only available on Linux.
func machine() string {
	text := fmt.Sprintf("%s/%s; %d cores", runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0))
	if cpu, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		text = field(string(cpu), "model name") + ", " + text
	}
	var kibibytes float64
	if memory, err := os.ReadFile("/proc/meminfo"); err == nil {
		_, _ = fmt.Sscanf(field(string(memory), "MemTotal"), "%f kB", &kibibytes)
		text += fmt.Sprintf(", %.0f GiB", kibibytes/(1<<20))
	}
	return text
}

// machineTime returns the busy time since boot, averaged over all cores. It returns 0 on systems
// other than Linux.
func machineTime() time.Duration {
	const tick = 10 * time.Millisecond
	return time.Duration(cputime.Machine().Busy) * (tick / time.Duration(runtime.NumCPU()))
}

// field returns the value from the first line of text that has the form "name: value".
func field(text, name string) string {
	for line := range strings.Lines(text) {
		key, value, found := strings.Cut(line, ":")
		if found && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
