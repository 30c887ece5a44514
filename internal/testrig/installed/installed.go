// Package installed finds the programs and libraries that tests need. .ci/install installs them.
package installed

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Missing skips the test because a dependency is not installed. If the environment variable CI is
// set, it fails the test instead.
func Missing(t testing.TB, what string) {
	t.Helper()
	end := t.Skipf
	if os.Getenv("CI") != "" {
		end = t.Fatalf
	}
	end("%s is missing: `make test/install` installs what the tests need", what)
}

// Program returns the path of a program that has one of these names or paths, or calls [Missing].
func Program(t testing.TB, name string, others ...string) string {
	t.Helper()
	for _, name := range append([]string{name}, others...) {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	Missing(t, name)
	return ""
}

// File returns the path of a file or folder, or calls [Missing] if it does not exist. A relative
// name is resolved against the cache folder that .ci/install fills.
func File(t testing.TB, name string) string {
	t.Helper()
	if !filepath.IsAbs(name) {
		cache, err := os.UserCacheDir()
		if err != nil {
			Missing(t, name)
		}
		name = filepath.Join(cache, "outbox-tests", name)
	}
	if _, err := os.Stat(name); err != nil {
		Missing(t, name)
	}
	return name
}
