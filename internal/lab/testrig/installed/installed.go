// Package installed finds the programs and libraries that tests need. .ci/install installs them.
package installed

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

// NoSkipsVariable names the environment variable that turns a skip into a failure. .ci/env sets it.
// The usual CI would not do, because hosted machines set it for everybody's builds.
const NoSkipsVariable = "OUTBOX_TEST_NO_SKIPS"

// Missing skips the test because a dependency is not installed. If [NoSkipsVariable] is set, it
// fails the test instead.
func Missing(t testing.TB, what string) {
	t.Helper()
	end := t.Skipf
	if os.Getenv(NoSkipsVariable) != "" {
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

// Python returns the path of a Python that has the libraries of tools/requirements.txt, or calls
// [Missing]. The environment variable OUTBOX_TEST_PYTHON names another one.
func Python(t testing.TB) string {
	t.Helper()
	if other := os.Getenv("OUTBOX_TEST_PYTHON"); other != "" {
		return Program(t, other)
	}
	return File(t, "python/bin/python")
}

// Jars returns the class path of a set of tools/fetch-jars.sh, such as "flyway". It calls [Missing]
// unless the set and a JDK are installed.
func Jars(t testing.TB, set string) string {
	t.Helper()
	Program(t, "javac")
	return filepath.Join(File(t, set), "*")
}

// Linux skips the test on other systems. feature names what they lack.
func Linux(t testing.TB, feature string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skipf("it needs Linux, for %s", feature)
	}
}
