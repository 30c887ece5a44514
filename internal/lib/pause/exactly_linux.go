package pause

import (
	"syscall"
	"time"
)

// Exactly is more exact than time.Sleep, which waits in whole milliseconds if the process is idle.
func Exactly(d time.Duration) {
	span := syscall.NsecToTimespec(int64(d))
	_ = syscall.Nanosleep(&span, nil) // an early end is early by a moment
}
