//go:build !linux

package pause

import "time"

// Exactly sleeps for d. Only the Linux version is more precise than time.Sleep.
func Exactly(d time.Duration) { time.Sleep(d) }
