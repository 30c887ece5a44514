//go:build unix

package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsClosed reports whether stream is not writable, or was closed when the process started.
//
// The Go runtime replaces a closed standard stream with /dev/null, opened read-write, so writes
// appear to succeed. A shell's >/dev/null is write-only, so it does not count as closed. Some
// programs (daemon(3), Node.js, Python) open it read-write on purpose, which is indistinguishable.
func IsClosed(stream any) bool {
	file, ok := stream.(*os.File)
	if !ok {
		return false
	}
	flags, err := unix.FcntlInt(file.Fd(), unix.F_GETFL, 0)
	if err != nil {
		return true
	}
	switch flags & unix.O_ACCMODE {
	case unix.O_RDONLY:
		return true
	case unix.O_RDWR:
		info, infoErr := file.Stat()
		null, nullErr := os.Stat(os.DevNull)
		return infoErr == nil && nullErr == nil && os.SameFile(info, null)
	}
	return false
}

// IsReaderGone reports, without writing, whether the reader of a pipe has closed its end.
func IsReaderGone(stream any) bool {
	file, ok := stream.(*os.File)
	if !ok {
		return false
	}
	state := []unix.PollFd{{Fd: int32(file.Fd())}}
	n, err := unix.Poll(state, 0)
	return err == nil && n > 0 && state[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
