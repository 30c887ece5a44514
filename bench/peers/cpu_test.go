package peers

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/measure/cputime"
)

// The units of CPU time, in microseconds for each event.
const (
	workerCPU           = "cpu-worker"
	workerSessionsCPU   = "cpu-worker-sessions"
	publisherCPU        = "cpu-publisher"
	publisherSessionCPU = "cpu-publisher-sessions"
)

// cpuReading is a snapshot of the CPU time of all processes in a load. It needs Linux, and includes
// the server's sessions only if the server is local.
type cpuReading struct {
	used    map[int]time.Duration // CPU time by pid
	unit    map[int]string        // the unit that each pid is reported under
	machine cputime.Ticks
}

// readCPU takes a reading. It attributes every database session to the consumer, except the
// publishers' sessions.
func (l *load) readCPU(tb testing.TB) cpuReading {
	tb.Helper()
	r := cpuReading{used: map[int]time.Duration{}, unit: map[int]string{os.Getpid(): publisherCPU}}
	for _, p := range l.consumers {
		r.unit[p.pid] = workerCPU
	}
	rows, _ := l.pool.Query(tb.Context(), `SELECT pid FROM pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`)
	sessions, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		tb.Fatal(err)
	}
	database := l.pool.Config().ConnConfig.Database
	for _, pid := range sessions {
		publishes := slices.ContainsFunc(l.publishers, func(c *pgx.Conn) bool { return int(c.PgConn().PID()) == pid })
		switch {
		case !cputime.IsSession(pid, database):
		case publishes:
			r.unit[pid] = publisherSessionCPU
		default:
			r.unit[pid] = workerSessionsCPU
		}
	}
	for pid := range r.unit {
		r.used[pid] = cputime.Process(pid)
	}
	r.machine = cputime.Machine()
	return r
}

// addCPU adds the CPU time per event between two readings, and the hypervisor's steal time.
func (f figures) addCPU(before, after cpuReading, events int) {
	if after.machine.All <= before.machine.All {
		return
	}
	for pid, used := range after.used {
		f[after.unit[pid]] += float64((used - before.used[pid]).Microseconds()) / float64(events)
	}
	sessions, local := f[workerSessionsCPU]
	if local {
		f["cpu-consuming"] = f[workerCPU] + sessions
		f["cpu-publishing"] = f[publisherCPU] + f[publisherSessionCPU]
	}
	f["steal-%"] = 100 * (after.machine.Steal - before.machine.Steal) / (after.machine.All - before.machine.All)
}
