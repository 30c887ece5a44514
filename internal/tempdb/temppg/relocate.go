package temppg

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

//go:embed launcher.sh
var launcher string

const (
	// systemZones is compiled into Debian's PostgreSQL, and no setting changes it. Without that
	// folder, as in Ubuntu's container image, the server does not even know UTC.
	systemZones = "/usr/share/zoneinfo"
	// unpackedZones refers to the folder that the launcher opens as descriptor 9. It is padded to
	// the length of systemZones, so that it can replace that string in a binary.
	unpackedZones = "/proc/self/fd/././9"
)

// relocate makes Debian's packages work in root, where they were unpacked. Afterwards, root/bin
// contains all programs, and they need no environment variables.
func relocate(root string, major int) error {
	home := fmt.Sprint("usr/lib/postgresql/", major)
	bin := filepath.Join(root, home, "bin")
	programs := filepath.Join(root, "programs")
	entries, err := os.ReadDir(bin)
	if err != nil {
		return err
	}
	err = errors.Join(
		os.Rename(bin, programs),
		os.Mkdir(bin, 0o755),
		os.Symlink(filepath.Join(home, "bin"), filepath.Join(root, "bin")),
		// The server runs without JIT if this file is missing, but fails if the file exists without
		// LLVM.
		os.RemoveAll(filepath.Join(root, home, "lib", "llvmjit.so")),
	)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := writeProgram(filepath.Join(bin, entry.Name()), []byte(withLF(launcher))); err != nil {
			return err
		}
	}
	if _, err := os.Stat(filepath.Join(root, systemZones)); errors.Is(err, os.ErrNotExist) {
		return nil // the system has time zones
	}
	return errors.Join(redirectZones(filepath.Join(programs, "postgres")), redirectZones(filepath.Join(programs, "initdb")))
}

func redirectZones(program string) error {
	code, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	return writeProgram(program, bytes.ReplaceAll(code, []byte(systemZones), []byte(unpackedZones)))
}

// writeProgram writes an executable file, and blocks forks while it does. A child would inherit the
// open file, and starting the program could then fail with "text file busy".
func writeProgram(path string, code []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, code, 0o755)
}
