//go:build unix

package cputime

import (
	"syscall"
	"time"
)

// Self returns the CPU time of this process. It is negative if the system does not know.
func Self() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return -1
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
