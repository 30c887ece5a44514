package pause

import (
	"syscall"
	"time"
)

// Exactly sleeps for d more precisely than time.Sleep, which rounds to whole milliseconds if the
// process is idle.
func Exactly(d time.Duration) {
	span := syscall.NsecToTimespec(int64(d))
	_ = syscall.Nanosleep(&span, nil) // An interrupted sleep only ends slightly early.
}
