//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package archivefile

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// A child process has a duplicate of each descriptor between its fork and its exec.
func TestCloseUnlocksDespiteADuplicate(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "events.jsonl")
	expect.NoError(t, os.WriteFile(path, nil, 0o600))
	first, err := Open(path)
	expect.NoError(t, err)
	duplicate, err := unix.Dup(int(first.file.Fd()))
	expect.NoError(t, err)
	defer unix.Close(duplicate)
	expect.NoError(t, first.Close())

	second, err := Open(path)
	expect.NoError(t, err)
	expect.NoError(t, second.Close())
}
