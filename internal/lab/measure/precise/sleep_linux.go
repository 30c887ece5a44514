package precise

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleep reads a timerfd, which only parks the goroutine. nanosleep is as precise, but occupies one
// of the scheduler's GOMAXPROCS slots, so a few sleepers would stall the rest of the process.
func sleep(d time.Duration) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()
	err = unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	if err != nil {
		return err
	}
	var expirations [8]byte
	_, err = timer.Read(expirations[:])
	return err
}
