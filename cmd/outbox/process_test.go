package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	ossignal "os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// begin starts the program, and returns its standard error.
func begin(t *testing.T, cmd *exec.Cmd) *output {
	t.Helper()
	stderr := newOutput()
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return stderr
}

// exitCode waits for the end of the program.
func exitCode(t *testing.T, cmd *exec.Cmd) int {
	t.Helper()
	if err := cmd.Wait(); err != nil {
		if _, exited := errors.AsType[*exec.ExitError](err); !exited {
			t.Fatal(err)
		}
	}
	return cmd.ProcessState.ExitCode()
}

func send(t *testing.T, cmd *exec.Cmd, signal os.Signal) {
	t.Helper()
	if err := cmd.Process.Signal(signal); err != nil {
		t.Fatal(err)
	}
}

func TestWaitEndsWithItsCommand(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	cmd := process(t, nil, "run", "--nonsense")
	for name, out := range map[string]*output{
		"in this process":    start(t, db, nil, "run", "--nonsense").stderr,
		"in another process": begin(t, cmd),
		"on a terminal":      startOnTerminal(t, db, 80, nil, "run", "--nonsense").stdout,
	} {
		text, err := out.wait(contains(`"ready"`))
		if !errors.Is(err, errCommandEnded) || !strings.Contains(text, "--nonsense") {
			t.Errorf("%s: %v after %q", name, err, text)
		}
	}
	exitCode(t, cmd)
}

func TestSignals(t *testing.T) {
	t.Parallel()
	// hanging answers no request before the test is over.
	hanging := func(t *testing.T) (address string, asked <-chan struct{}) {
		t.Helper()
		requests := make(chan struct{}, 1)
		over := make(chan struct{})
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			requests <- struct{}{}
			select {
			case <-over:
			case <-r.Context().Done():
			}
		}))
		t.Cleanup(func() {
			close(over)
			server.Close()
		})
		return server.URL, requests
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		t.Run("the first stops in order: "+signal.String(), func(t *testing.T) {
			t.Parallel()
			if ossignal.Ignored(signal) {
				t.Skip("ignored here, as under nohup, and so by every program that is started")
			}
			db := pgtest.Database(t)
			cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", "stdout")
			stdout := newOutput()
			cmd.Stdout = stdout
			stderr := begin(t, cmd)
			stderr.waitFor(t, contains(`"ready"`))
			insert(t, db, 3)
			stdout.waitFor(t, lines(3))
			send(t, cmd, signal)
			if code := exitCode(t, cmd); code != cli.ExitOK {
				t.Errorf("exit code %d: %s", code, stderr)
			}
			if n := query[int](t, db, deliveredEvents); n != 3 {
				t.Errorf("%d of 3 printed events are marked", n)
			}
		})
	}
	t.Run("the second stops at once", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		address, asked := hanging(t)
		cmd := process(t, []string{"DATABASE_URL=" + db.URL, "OUTBOX_SINK=" + address, "OUTBOX_SHUTDOWN_GRACE=1h", "OUTBOX_HANDLER_TIMEOUT=1h"}, "run")
		stderr := begin(t, cmd)
		insert(t, db, 1)
		<-asked
		send(t, cmd, syscall.SIGTERM)
		over := make(chan struct{})
		signalsSent := make(chan struct{})
		go func() {
			defer close(signalsSent)
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for {
				select {
				case <-tick.C:
					_ = cmd.Process.Signal(syscall.SIGINT) // an error: it has ended
				case <-over:
					return
				}
			}
		}()
		code := exitCode(t, cmd)
		close(over)
		<-signalsSent
		if code != cli.ExitFailure {
			t.Errorf("exit code %d", code)
		}
		if text := stderr.String(); !strings.HasSuffix(text, "outbox: a second signal stopped it at once; events that were being handled are delivered again\n") {
			t.Errorf("%s", text)
		}
		if n := query[int](t, db, untouchedEvents); n != 1 {
			t.Error("the event was touched")
		}
	})
	t.Run("a delivery that outlasts the grace is cut off, and the event untouched", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		address, asked := hanging(t)
		cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", address, "--shutdown-grace", "50ms")
		stderr := begin(t, cmd)
		insert(t, db, 1)
		<-asked
		send(t, cmd, syscall.SIGTERM)
		if code := exitCode(t, cmd); code != cli.ExitOK {
			t.Errorf("exit code %d: %s", code, stderr)
		}
		if n := query[int](t, db, untouchedEvents); n != 1 {
			t.Error("the event was touched")
		}
	})
}

// If a full disk or kill -9 ended a run in the middle of a line, the next run ends that line first.
func TestCutLine(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	name := filepath.Join(t.TempDir(), "events.ndjson")
	for _, before := range []string{"", "{\"specversion\":\"1.0", "{}\n"} {
		if err := os.WriteFile(name, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", "stdout")
		cmd.Stdout = file
		begin(t, cmd).waitFor(t, contains(`"ready"`))
		insert(t, db, 1)
		eventually(t, db, 0, undeliveredEvents)
		send(t, cmd, syscall.SIGTERM)
		if code := exitCode(t, cmd); code != cli.ExitOK {
			t.Errorf("exit code %d", code)
		}
		_ = file.Close()
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.TrimPrefix(string(content), before)
		if cut := before != "" && !strings.HasSuffix(before, "\n"); strings.HasPrefix(text, "\n") != cut || !json.Valid([]byte(text)) {
			t.Errorf("after %q there is %q", before, text)
		}
	}
}

// breakPipe closes the reader, and waits until writes fail. A process that a parallel test is
// starting holds a copy of the reader from its fork until its exec.
func breakPipe(t *testing.T, reader, writer *os.File) {
	t.Helper()
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, func() error {
		_, err := writer.WriteString("\n")
		if err == nil {
			return errors.New("a write succeeds, want a broken pipe: another process still has the reader")
		}
		return nil
	})
}

func TestReaderThatGoesAway(t *testing.T) {
	t.Parallel()

	t.Run("of run: an orderly failure, and no event is lost", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", "stdout")
		stdout, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer writer.Close()
		err = stdout.SetReadDeadline(time.Now().Add(time.Minute)) // Our writer prevents an EOF.
		if err != nil {
			t.Fatal(err)
		}
		cmd.Stdout = writer
		stderr := begin(t, cmd)
		insert(t, db, 1)
		if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		// The exit cancels a handler that has written its line but not yet returned.
		eventually(t, db, 0, undeliveredEvents)
		breakPipe(t, stdout, writer)
		insert(t, db, 5)
		if code := exitCode(t, cmd); code != cli.ExitFailure {
			t.Errorf("exit code = %d, want %d: nobody reads the events", code, cli.ExitFailure)
		}
		if text := stderr.String(); !strings.Contains(text, "outbox: standard output is gone; events that were not printed stay for the next run: ") ||
			!strings.Contains(text, "broken pipe") || strings.Contains(text, "goroutine ") {
			t.Errorf("want one line about the broken pipe, and no stack, in:\n%s", text)
		}
		if n := query[int](t, db, untouchedEvents); n != 5 {
			t.Errorf("%d of 5 events that nobody read are left", n)
		}
		// The next run starts at once: the ownership ended with the process.
		r := startWorker(t, db, "--sink", "stdout")
		r.stdout.waitFor(t, lines(5))
	})
	t.Run("of anything else: not a word, and the exit code that a shell gives a program that SIGPIPE ended", func(t *testing.T) {
		t.Parallel()
		for _, line := range []string{"--help", "migrate sql", "demo"} {
			reader, writer, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			breakPipe(t, reader, writer)
			cmd := process(t, os.Environ(), strings.Fields(line)...)
			cmd.Stdout = writer
			stderr := begin(t, cmd)
			if code := exitCode(t, cmd); code != 128+int(syscall.SIGPIPE) || stderr.String() != "" {
				t.Errorf("%s: exit code %d: %s", line, code, stderr)
			}
			if err := writer.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestReaderThatPauses(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race)
	t.Parallel()
	const events = 500 // more than a pipe holds
	// stalled starts a worker whose reader reads nothing, and waits until the log says so.
	stalled := func(t *testing.T, db *pgtest.DB, args ...string) (cmd *exec.Cmd, stdout io.Reader, stderr *output) {
		t.Helper()
		cmd = process(t, []string{"DATABASE_URL=" + db.URL}, append([]string{"run", "--sink", "stdout", "--handler-timeout", "10ms"}, args...)...)
		reader, writer, err := os.Pipe() // and not StdoutPipe, which Wait closes
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { reader.Close() })
		cmd.Stdout = writer
		stderr = begin(t, cmd)
		writer.Close()
		insert(t, db, events)
		stderr.waitFor(t, contains(`"receiver_stalled"`))
		return cmd, reader, stderr
	}

	t.Run("gets everything once when it reads on", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		cmd, stdout, stderr := stalled(t, db)
		lines := bufio.NewReader(stdout)
		for range events {
			if _, err := lines.ReadString('\n'); err != nil {
				t.Fatalf("read a line: %v, want one for each of %d events", err, events)
			}
		}
		eventually(t, db, events, deliveredEvents)
		stderr.waitFor(t, contains(`"receiver_resumed"`))
		send(t, cmd, syscall.SIGTERM)
		if code := exitCode(t, cmd); code != cli.ExitOK {
			t.Errorf("exit code %d after SIGTERM, want 0: %s", code, stderr)
		}
		rest, err := io.ReadAll(lines)
		if err != nil {
			t.Errorf("read the remaining output: %v", err)
		}
		if len(rest) > 0 {
			t.Errorf("got the further output %s, want none: each event has been printed", rest)
		}
		if n := query[int](t, db, neverFailed); n != events {
			t.Errorf("%d events used no attempt, want all %d: a full pipe is not their fault", n, events)
		}
	})
	t.Run("does not keep a worker from stopping in order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		cmd, stdout, stderr := stalled(t, db, "--shutdown-grace", "50ms")
		send(t, cmd, syscall.SIGTERM)
		if code := exitCode(t, cmd); code != cli.ExitOK {
			t.Errorf("exit code %d after SIGTERM, want 0: %s", code, stderr)
		}
		printed, err := io.ReadAll(stdout)
		if err != nil {
			t.Fatal(err)
		}
		lines := bytes.Count(printed, []byte("\n"))
		marked := query[int](t, db, deliveredEvents)
		if lines != marked {
			t.Errorf("%d events are marked as delivered, want the %d that were printed", marked, lines)
		}
		if lines == 0 || lines == events {
			t.Errorf("got %d lines, want some but not all of %d: the worker stopped at a full pipe", lines, events)
		}
		if n := query[int](t, db, neverFailed); n != events {
			t.Errorf("%d events used no attempt, want all %d: a full pipe is not their fault", n, events)
		}
	})
}

func TestPGVariables(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	config, err := pgx.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	environ := []string{
		"PGHOST=" + config.Host, "PGPORT=" + strconv.Itoa(int(config.Port)), "PGUSER=" + config.User,
		"PGPASSWORD=" + config.Password, "PGDATABASE=" + db.Name,
	}
	t.Run("lead every command to the database", func(t *testing.T) {
		t.Parallel()
		for _, line := range []string{"status", "migrate up", databaseCommands[2]} {
			if out, err := process(t, environ, strings.Fields(line)...).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", line, err, out)
			}
		}
		cmd := process(t, environ, "run", "--sink", "stdout")
		stdout := newOutput()
		cmd.Stdout = stdout
		begin(t, cmd)
		if line := stdout.waitFor(t, lines(1)); !strings.Contains(line, `"source":"/outbox/`+db.Name+`"`) {
			t.Errorf("%s", line)
		}
		send(t, cmd, syscall.SIGTERM)
		if code := exitCode(t, cmd); code != cli.ExitOK {
			t.Errorf("exit code %d", code)
		}
	})
	t.Run("are named where they are wrong", func(t *testing.T) {
		t.Parallel()
		cmd := process(t, append(environ, "PGDATABASE=atlantis"), "status")
		var stderr bytes.Buffer
		cmd.Stdout = io.Discard
		cmd.Stderr = &stderr
		err := cmd.Run()
		if cmd.ProcessState.ExitCode() != cli.ExitFailure {
			t.Errorf("%v", err)
		}
		if !strings.Contains(stderr.String(), `database "atlantis" does not exist`) || !strings.Contains(stderr.String(), "correct the PG* variables") {
			t.Errorf("%s", stderr.String())
		}
	})
}
