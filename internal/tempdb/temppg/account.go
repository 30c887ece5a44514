package temppg

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
)

// account is an operating system user that child processes run as.
type account struct {
	name     string
	uid, gid uint32
}

// chownAll makes the account the owner of dir, recursively. It does nothing for a nil account,
// which stands for the current user.
func (a *account) chownAll(dir string) error {
	if a == nil {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, int(a.uid), int(a.gid))
	})
}

// unprivilegedUsers are tried in this order; every Unix has at least one of them.
var unprivilegedUsers = []string{"postgres", "nobody", "daemon"}

// serverAccount returns the user to run PostgreSQL as, nil for the current one.
func serverAccount() (*account, error) {
	if supported != nil {
		return nil, supported
	}
	if os.Geteuid() != 0 {
		return nil, nil
	}
	return unprivileged(os.Getenv("OUTBOX_PG_USER"), user.Lookup)
}

// unprivileged chooses the user for a server that root starts: the requested user, if any, or else
// the first of [unprivilegedUsers] that exists.
func unprivileged(asked string, lookup func(string) (*user.User, error)) (*account, error) {
	names := unprivilegedUsers
	if asked != "" {
		names = []string{asked}
	}
	for _, name := range names {
		found, err := lookup(name)
		if err != nil {
			continue
		}
		uid, errUID := strconv.ParseUint(found.Uid, 10, 32)
		gid, errGID := strconv.ParseUint(found.Gid, 10, 32)
		if errUID != nil || errGID != nil || uid == 0 {
			continue
		}
		return &account{name: name, uid: uint32(uid), gid: uint32(gid)}, nil
	}
	return nil, fmt.Errorf("PostgreSQL refuses to run as root, and there is no unprivileged user %s; name one in OUTBOX_PG_USER",
		strings.Join(names, ", "))
}
