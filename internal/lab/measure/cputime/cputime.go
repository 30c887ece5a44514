// Package cputime reads the CPU time of processes and of the machine from Linux's /proc. On other
// systems every figure is 0, except that of [Self].
package cputime

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Process returns the total CPU time of a process's threads. See
// https://docs.kernel.org/scheduler/sched-stats.html.
func Process(pid int) (sum time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file) // a thread that has just ended counts as 0
		var spent time.Duration
		_, err := fmt.Sscan(string(text), &spent)
		if err == nil {
			sum += spent
		}
	}
	return sum
}

// IsSession reports whether pid is a local PostgreSQL backend that is connected to database. A pid
// that a remote server reports may belong to an unrelated process on this machine.
func IsSession(pid int, database string) bool {
	title, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && bytes.Contains(title, []byte(database))
}

// Ticks is the CPU time summed over all cores, in hundredths of a second. See proc_stat(5).
type Ticks struct {
	Busy  float64
	Steal float64 // time that the hypervisor gave to other virtual machines
	All   float64
}

// Machine returns the ticks since the machine started.
func Machine() Ticks {
	stat, _ := os.ReadFile("/proc/stat") // After an error, Sscanf fails too.
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	_, err := fmt.Sscanf(string(stat), "cpu %f %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	if err != nil {
		return Ticks{}
	}
	busy := user + nice + system + irq + softirq
	return Ticks{Busy: busy, Steal: steal, All: busy + idle + iowait + steal}
}
