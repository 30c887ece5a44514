//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package temppg

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// supported is nil where temporary servers can run.
var supported error

// terminate asks a process to end.
const terminate = syscall.SIGTERM

// ownSession is like asAccount, but also puts the process in a new session and process group.
func ownSession(as *account) *syscall.SysProcAttr {
	attr := asAccount(as)
	attr.Setsid = true
	return attr
}

// asAccount returns the attributes that start a process as the given account. A nil account means
// the current user.
func asAccount(as *account) *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{}
	if as != nil {
		attr.Credential = &syscall.Credential{Uid: as.uid, Gid: as.gid}
	}
	return attr
}

// lockFile waits for the exclusive lock on a file. The kernel releases it if this process dies.
func lockFile(path string) (release func() error, err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), f.Close())
	}
	return f.Close, nil
}
