//go:build unix

package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsClosed tells whether stream cannot be written to, or was closed when the program started.
//
// Go's runtime opens /dev/null for reading and writing in the place of a closed standard stream, so
// writes seem to succeed. The >/dev/null of a shell is for writing only. Some programs (daemon(3),
// Node.js, Python) open it for both on purpose, which looks the same.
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

// IsReaderGone tells whether the reader of a pipe has gone away. It does not have to write.
func IsReaderGone(stream any) bool {
	file, ok := stream.(*os.File)
	if !ok {
		return false
	}
	state := []unix.PollFd{{Fd: int32(file.Fd())}}
	n, err := unix.Poll(state, 0)
	return err == nil && n > 0 && state[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
