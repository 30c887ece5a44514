// Package documented runs the documentation's code samples, in Go and other languages.
package documented

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
)

// The default is the path in Debian's package.
var jdbc = cmp.Or(os.Getenv("OUTBOX_TEST_JDBC"), "/usr/share/java/postgresql.jar")

// Require calls [installed.Missing] unless the language and its PostgreSQL driver are installed.
func Require(t *testing.T, language string) {
	t.Helper()
	switch language {
	case "js":
		installed.Program(t, "node")
		installed.File(t, "node/node_modules")
	case "python":
		installed.Python(t)
	case "ruby":
		requireDriver(t, "ruby", "-r", "pg", "-e", "")
	case "php":
		requireDriver(t, "php", "--ri", "pdo_pgsql")
	case "java":
		installed.Program(t, "javac")
		installed.File(t, jdbc)
	case "rust":
		installed.Program(t, "cargo")
		installed.File(t, "rust/Cargo.lock")
	}
}

// requireDriver calls [installed.Missing] unless the command, which loads a driver, succeeds.
func requireDriver(t *testing.T, program string, args ...string) {
	t.Helper()
	err := exec.CommandContext(t.Context(), installed.Program(t, program), args...).Run()
	if err != nil {
		installed.Missing(t, "the PostgreSQL driver for "+program)
	}
}

// Command returns a command that runs the source code in program. Call [Require] first.
func Command(t *testing.T, language, program string) *exec.Cmd {
	t.Helper()
	folder := t.TempDir()
	switch language {
	case "go":
		built := filepath.Join(folder, "program")
		if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", built, write(t, folder, "*.go", program)).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return exec.Command(built)
	case "js":
		// Node.js looks for node_modules next to the script.
		return exec.Command("node", write(t, installed.File(t, "node"), "*.mjs", program))
	case "python":
		return exec.Command(installed.Python(t), "-u", write(t, folder, "*.py", program))
	case "ruby":
		return exec.Command("ruby", write(t, folder, "*.rb", program))
	case "php":
		return exec.Command("php", write(t, folder, "*.php", program))
	case "java":
		return Java(t, jdbc, program)
	case "rust":
		rust := installed.File(t, "rust")
		examples := filepath.Join(rust, "examples")
		expect.NoError(t, os.MkdirAll(examples, 0o700))
		name := strings.TrimSuffix(filepath.Base(write(t, examples, "documented*.rs", program)), ".rs")
		t.Cleanup(func() {
			built, _ := filepath.Glob(filepath.Join(rust, "target", "debug", "examples", name+"*"))
			for _, file := range built {
				_ = os.Remove(file)
			}
		})
		cmd := exec.Command("cargo", "run", "--offline", "--quiet", "--example", name)
		cmd.Dir = rust // Cargo looks for its configuration there
		return cmd
	}
	t.Fatalf("no way to run %s", language)
	return nil
}

// Java returns a command that runs the source code in program with the libraries of classPath.
func Java(t *testing.T, classPath, program string) *exec.Cmd {
	t.Helper()
	return exec.Command("java", "-XX:TieredStopAtLevel=1", "-cp", classPath, write(t, t.TempDir(), "*.java", program))
}

// write writes text to a uniquely named file in folder, and removes it when the test ends.
func write(t *testing.T, folder, pattern, text string) (name string) {
	t.Helper()
	file, err := os.CreateTemp(folder, pattern)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = os.Remove(file.Name()) })
	_, err = file.WriteString(text)
	err = cmp.Or(err, file.Close())
	expect.NoError(t, err)
	return file.Name()
}
