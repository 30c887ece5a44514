//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package archivefile

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// lockFile takes an exclusive advisory lock on file, without waiting.
func lockFile(file *os.File) error {
	err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return errors.New("another process is writing events to it: try again")
	}
	return err
}

// unlockFile releases the lock. Closing the file would not, while a child process that is just
// starting has a duplicate of its descriptor.
func unlockFile(file *os.File) { _ = unix.Flock(int(file.Fd()), unix.LOCK_UN) }
