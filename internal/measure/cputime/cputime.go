// Package cputime reads the CPU time of processes and of the machine from Linux's /proc. On other
// systems every figure is 0.
package cputime

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Process adds up the threads of a process: https://docs.kernel.org/scheduler/sched-stats.html.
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

// IsSession reports whether a process of this machine is a PostgreSQL session in the database. The
// process id of a server on another machine can belong to anything here.
func IsSession(pid int, database string) bool {
	title, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && bytes.Contains(title, []byte(database))
}

// Ticks is the time of all cores together, in hundredths of a second: proc_stat(5).
type Ticks struct {
	Busy  float64
	Steal float64 // the host gave it to other machines
	All   float64
}

// Machine returns the ticks since the machine started.
func Machine() Ticks {
	stat, _ := os.ReadFile("/proc/stat") // without it the scan fails
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	_, err := fmt.Sscanf(string(stat), "cpu %f %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	if err != nil {
		return Ticks{}
	}
	busy := user + nice + system + irq + softirq
	return Ticks{Busy: busy, Steal: steal, All: busy + idle + iowait + steal}
}
