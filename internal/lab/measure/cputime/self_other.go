//go:build !unix

package cputime

import "time"

// Self is negative, because this system does not report the CPU time of a process.
func Self() time.Duration { return -1 }
