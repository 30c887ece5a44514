package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestOutputThatCannotBeWritten(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, line := range []string{
		"", "--help", "run --help", "help", "help migrate up", "--version", "version", "completion bash", "__complete run --log-level=",
		"status", "status -o json", "migrate status", "migrate up", "migrate sql", "migrate roles", databaseCommands[2],
	} {
		t.Run("is a failure of: "+line, func(t *testing.T) {
			t.Parallel()
			var stderr strings.Builder
			code := runCommandLine(t.Context(), strings.Fields(line), []string{"DATABASE_URL=" + db.URL}, strings.NewReader(""), brokenWriter{}, &stderr)
			want := "outbox: write to standard output: broken\n"
			if strings.HasPrefix(line, "__complete") {
				want = "Completion ended with directive: ShellCompDirectiveNoFileComp\n" + want
			}
			if code != cli.ExitFailure || stderr.String() != want {
				t.Errorf("exit code %d: %q", code, stderr.String())
			}
		})
	}
}

// brokenPipeWriter is a standard output whose reader has exited.
type brokenPipeWriter struct{}

func (brokenPipeWriter) Write([]byte) (int, error) {
	return 0, &fs.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.EPIPE}
}

func TestReaderThatHasSeenEnough(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 3)
	makeDeadLetters(t, db, "boom", ids[0])
	leave := func(t *testing.T, stdin string, args ...string) (code int, stderr string) {
		t.Helper()
		var text strings.Builder
		code = runCommandLine(t.Context(), args, []string{"DATABASE_URL=" + db.URL}, strings.NewReader(stdin), brokenPipeWriter{}, &text)
		return code, text.String()
	}
	for _, line := range []string{
		"", "--help", "help migrate up", "--version", "version", "completion bash",
		"status", "status -o json", "events list", "events list -o json", "events list --type none", "dead list", fmt.Sprintf("dead show %d", ids[0]),
		"dead retry --all --type none --yes", "dead retry --all --dry-run", "archive", "archive --dry-run", "migrate status", "migrate up", "migrate sql", "migrate roles",
		"audit sql", databaseCommands[2],
	} {
		t.Run("is no fault of: "+line, func(t *testing.T) {
			t.Parallel()
			if code, stderr := leave(t, "", strings.Fields(line)...); code != cli.ExitBrokenPipe || stderr != "" {
				t.Errorf("exit code %d: %q", code, stderr)
			}
		})
	}
	t.Run("does not keep events from being published", func(t *testing.T) {
		t.Parallel()
		lines := strings.ReplaceAll(eventLines(1001), "InvoicePaid", "Unread")
		if code, stderr := leave(t, lines, "publish"); code != cli.ExitBrokenPipe || stderr != "" {
			t.Errorf("exit code %d: %q", code, stderr)
		}
		if n := query[int](t, db, eventCount+" WHERE event_type = 'Unread'"); n != 1001 {
			t.Errorf("%d of 1001 events", n)
		}
	})
}

// redirected is [process] with a redirection of the shell.
func redirected(t *testing.T, environ []string, redirection string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := process(t, environ, args...)
	shell := []string{"sh", "-c", `exec "$0" "$@" ` + redirection}
	path := installed.Program(t, shell[0])
	cmd.Path = path
	cmd.Args = append(shell, cmd.Args...)
	return cmd
}

// Go's runtime opens /dev/null in the place of a closed descriptor. Events would be "printed"
// there, and marked as published.
func TestClosedOutput(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("no descriptors to close")
	}
	for _, redirection := range []string{">&-", "1<>/dev/null", "1</dev/null", "<&- >&-"} {
		t.Run("run refuses "+redirection, func(t *testing.T) {
			t.Parallel()
			cmd := redirected(t, []string{nowhere}, redirection, "run", "--sink", "stdout")
			stderr := begin(t, cmd)
			code := exitCode(t, cmd)
			outcome{code: code, stderr: stderr.String()}.fails(t, cli.ExitUsage, "standard output is closed", "--sink discard")
		})
	}
	for _, args := range [][]string{{"--sink", "stdout"}, {"--sink", "discard"}} {
		redirection := map[string]string{"stdout": ">/dev/null", "discard": ">&-"}[args[1]]
		t.Run("run takes "+redirection+" for "+args[1], func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			cmd := redirected(t, []string{"DATABASE_URL=" + db.URL}, redirection, append([]string{"run"}, args...)...)
			stderr := begin(t, cmd)
			insert(t, db, 1)
			stderr.waitFor(t, contains(`"ready"`))
			eventually(t, db, 1, deliveredEvents)
			send(t, cmd, syscall.SIGTERM)
			if code := exitCode(t, cmd); code != cli.ExitOK {
				t.Errorf("exit code %d: %s", code, stderr)
			}
		})
	}
	t.Run("a file and a pipe are open", func(t *testing.T) {
		t.Parallel()
		file, err := os.Create(t.TempDir() + "/out")
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		defer writer.Close()
		if cli.IsClosed(file) || cli.IsClosed(writer) || cli.IsClosed(&strings.Builder{}) {
			t.Error("one of them counts as closed")
		}
	})
}
