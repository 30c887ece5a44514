//go:build unix

package db_test

import (
	"os"
	osexec "os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// resetWAL runs pg_resetwal as the owner of dataDir, because it refuses to run as root.
func resetWAL(t *testing.T, binDir, dataDir string, args ...string) {
	t.Helper()
	cmd := osexec.CommandContext(t.Context(), filepath.Join(binDir, "pg_resetwal"), append(args, dataDir)...)
	cmd.Dir = dataDir
	if os.Geteuid() == 0 {
		owner := must(os.Stat(dataDir))(t).Sys().(*syscall.Stat_t)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("pg_resetwal: %v: %s", err, out)
	}
}
