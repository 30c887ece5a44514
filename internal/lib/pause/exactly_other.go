//go:build !linux

package pause

import "time"

// Exactly is time.Sleep.
func Exactly(d time.Duration) { time.Sleep(d) }
