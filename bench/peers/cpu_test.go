package peers

import (
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/cputime"
)

// The units of CPU time, in microseconds for each event. Without events, they get the suffix -%,
// and are percent of one core.
const (
	workerCPU           = "cpu-worker"
	workerSessionsCPU   = "cpu-worker-sessions"
	publisherCPU        = "cpu-publisher"
	publisherSessionCPU = "cpu-publisher-sessions"
)

// cpuReading is a snapshot of the CPU time of all processes in a load. It needs Linux, and includes
// the server's sessions only if the server is local.
type cpuReading struct {
	used        map[int]time.Duration // CPU time by pid
	unit        map[int]string        // the unit that each pid is reported under
	machine     cputime.Ticks
	at          time.Time
	connections int // the consumers' open sessions
	connects    int // all sessions that the database has had
}

// readCPU takes a reading.
func (l *load) readCPU(tb testing.TB) cpuReading {
	tb.Helper()
	r := cpuReading{used: map[int]time.Duration{}, unit: map[int]string{os.Getpid(): publisherCPU}}
	for _, p := range l.consumers {
		r.unit[p.PID()] = workerCPU
	}
	rows, _ := l.pool.Query(tb.Context(), `SELECT pid FROM pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend' AND application_name <> $1`, ownSessions)
	sessions, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		tb.Fatal(err)
	}
	database := l.pool.Config().ConnConfig.Database
	r.connections = len(sessions)
	err = l.pool.QueryRow(tb.Context(), "SELECT sessions FROM pg_stat_database WHERE datname = $1", database).Scan(&r.connects)
	if err != nil {
		tb.Fatal(err)
	}
	if cputime.IsSession(int(l.publishers[0].PgConn().PID()), database) {
		for _, pid := range sessions {
			r.unit[pid] = workerSessionsCPU
		}
		for _, conn := range l.publishers {
			r.unit[int(conn.PgConn().PID())] = publisherSessionCPU
		}
	}
	r.at = time.Now()
	for pid := range r.unit {
		r.used[pid] = cputime.Process(pid)
	}
	r.machine = cputime.Machine()
	return r
}

// addCPU adds the CPU time between two readings, the connections, and the hypervisor's steal time.
// It misses the time of sessions that have ended, so connects/s should be near 0.
func (f figures) addCPU(before, after cpuReading, events int) {
	seconds := after.at.Sub(before.at).Seconds()
	f["connections"] = float64(after.connections)
	f["connects/s"] = float64(after.connects-before.connects) / seconds
	if after.machine.All <= before.machine.All {
		return
	}
	for pid, used := range after.used {
		spent := max(0, used-before.used[pid])
		if events > 0 {
			f[after.unit[pid]] += float64(spent.Microseconds()) / float64(events)
		} else {
			f[after.unit[pid]+"-%"] += 100 * spent.Seconds() / seconds
		}
	}
	idleSessions, idle := f[workerSessionsCPU+"-%"]
	if idle {
		f["cpu-consuming-%"] = f[workerCPU+"-%"] + idleSessions
	}
	sessions, local := f[workerSessionsCPU]
	if local {
		f["cpu-consuming"] = f[workerCPU] + sessions
		f["cpu-publishing"] = f[publisherCPU] + f[publisherSessionCPU]
	}
	f["steal-%"] = 100 * (after.machine.Steal - before.machine.Steal) / (after.machine.All - before.machine.All)
}
