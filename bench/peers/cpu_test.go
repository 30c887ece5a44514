package peers

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// The units of CPU time, in microseconds for each event.
const (
	workerCPU           = "cpu-worker"
	workerSessionsCPU   = "cpu-worker-sessions"
	publisherCPU        = "cpu-publisher"
	publisherSessionCPU = "cpu-publisher-sessions"
)

// cpuReading is the CPU time that the parts of a load have used so far. It needs Linux, and has the
// server's sessions only if those are on this machine.
type cpuReading struct {
	used       map[int]time.Duration // by process
	unit       map[int]string        // that a process counts for
	steal, all float64               // ticks of the machine
}

// readCPU counts all sessions of the database for the consumer, except those of the publishers.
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
	for _, pid := range sessions {
		publishes := slices.ContainsFunc(l.publishers, func(c *pgx.Conn) bool { return int(c.PgConn().PID()) == pid })
		switch {
		case !isPostgres(pid):
		case publishes:
			r.unit[pid] = publisherSessionCPU
		default:
			r.unit[pid] = workerSessionsCPU
		}
	}
	for pid := range r.unit {
		r.used[pid] = timeOnCPU(pid)
	}
	r.steal, r.all = machineTicks()
	return r
}

// addCPU adds the CPU time between two readings, and the share of the machine that its host took.
func (f figures) addCPU(before, after cpuReading, events int) {
	if after.all <= before.all {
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
	f["steal-%"] = 100 * (after.steal - before.steal) / (after.all - before.all)
}

func isPostgres(pid int) bool {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return strings.HasPrefix(string(name), "postgres")
}

// timeOnCPU adds up the threads of a process: https://docs.kernel.org/scheduler/sched-stats.html.
func timeOnCPU(pid int) (sum time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file) // a thread that has just ended counts as 0
		var nanoseconds int64
		_, _ = fmt.Sscan(string(text), &nanoseconds)
		sum += time.Duration(nanoseconds)
	}
	return sum
}

// machineTicks returns the ticks that the host gave to other machines, and all ticks: proc_stat(5).
func machineTicks() (steal, all float64) {
	stat, _ := os.ReadFile("/proc/stat")
	var user, nice, system, idle, iowait, irq, softirq float64
	_, _ = fmt.Sscanf(string(stat), "cpu %f %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	return steal, user + nice + system + idle + iowait + irq + softirq + steal
}
