package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// asProgram turns the test binary into the program. Tests of signals, pipes and the PG* variables
// need a process of their own.
const asProgram = "OUTBOX_TEST_AS_PROGRAM"

// testTimeout bounds every wait of a test.
const testTimeout = 3 * time.Minute

const (
	// testGroup is the group of a worker whose command line names none.
	testGroup = "app"
	// inUnnamedGroup is the flag for a worker of the unnamed group.
	inUnnamedGroup = "--group="
)

// withTestGroup makes [testGroup] the default of an environment. The shell of a walkthrough does
// not use it, so that printed commands run as they would for a reader.
func withTestGroup(environ ...string) []string {
	return append([]string{"OUTBOX_GROUP=" + testGroup}, environ...)
}

// workerGroup is the name of a group. It is empty for the unnamed group.
type workerGroup string

func (g workerGroup) flag() string { return "--group=" + string(g) }

// subscriber returns the name of a sink in commands and in their output.
func (g workerGroup) subscriber(sink string) string { return path.Join(string(g), sink) }

// adoptFailures gives a sink the failures that a test has written into the columns of
// events.outbox, as the last release did without a group. A rename converts them to owed rows, and
// so does the start of an unnamed worker.
func (g workerGroup) adoptFailures(t *testing.T, db *pgtest.DB, sink string) {
	t.Helper()
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, types) VALUES ($1, '{*}')", sink)
	if g != "" {
		outboxOn(t, db, "group", "rename", "", string(g)).succeeds(t)
	}
}

// inBothGroups runs a scenario in a named group and in the unnamed group, in parallel. It is for
// scenarios in which names or commands differ.
func inBothGroups(t *testing.T, scenario func(*testing.T, workerGroup)) {
	t.Helper()
	for name, g := range map[string]workerGroup{"named": testGroup, "unnamed": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, g)
		})
	}
}

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	pgtest.Main(m)
}

// outcome is how a command line ended.
type outcome struct {
	code           int
	stdout, stderr string
}

// outboxOn runs a command line on a database.
func outboxOn(t *testing.T, db *pgtest.DB, args ...string) outcome {
	t.Helper()
	return execute(t, "", []string{"DATABASE_URL=" + db.URL}, args...)
}

func execute(t *testing.T, stdin string, environ []string, args ...string) outcome {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	code := runCommandLine(ctx, args, withTestGroup(environ...), strings.NewReader(stdin), &stdout, &stderr)
	return outcome{code, stdout.String(), stderr.String()}
}

// succeeds fails the test unless the exit code is 0 and standard error is empty.
func (o outcome) succeeds(t *testing.T) outcome {
	t.Helper()
	if o.code != cli.ExitOK || o.stderr != "" {
		t.Fatalf("exit code %d, stderr: %s", o.code, o.stderr)
	}
	return o
}

// leavesPending is like succeeds, for a pass that warns of the pending events that it leaves alone.
func (o outcome) leavesPending(t *testing.T) outcome {
	t.Helper()
	const warning = "outbox: Matching events that are pending will still be sent: --state unpublished includes them.\n"
	if o.code != cli.ExitOK || o.stderr != warning {
		t.Fatalf("exit code %d, stderr: %s", o.code, o.stderr)
	}
	return o
}

// fails fails the test unless the exit code is code, standard output is empty, and standard error
// is one line that contains all of want.
func (o outcome) fails(t *testing.T, code int, want ...string) {
	t.Helper()
	if o.code != code || o.stdout != "" {
		t.Errorf("exit code %d, want %d; stdout: %q", o.code, code, o.stdout)
	}
	if !strings.HasPrefix(o.stderr, "outbox: ") || strings.Count(o.stderr, "\n") != 1 || !strings.HasSuffix(o.stderr, "\n") ||
		strings.HasPrefix(o.stderr, "outbox: outbox") {
		t.Errorf("stderr is not one line of the program's: %q", o.stderr)
	}
	for _, text := range want {
		if !strings.Contains(o.stderr, text) {
			t.Errorf("stderr does not say %q: %s", text, o.stderr)
		}
	}
	if strings.Contains(o.stderr, "sesame") {
		t.Errorf("stderr shows the password: %s", o.stderr)
	}
}

// output is a stream that a test can read while a command writes to it.
type output struct {
	mu      sync.Mutex
	text    bytes.Buffer
	written chan struct{} // holds a token after a write
	ended   chan struct{} // closed when the command has ended
}

func newOutput() *output {
	return &output{written: make(chan struct{}, 1), ended: make(chan struct{})}
}

// ReadFrom copies the whole output of a process. os/exec calls it, through io.Copy.
func (o *output) ReadFrom(pipe io.Reader) (int64, error) {
	defer close(o.ended)
	return io.Copy(struct{ io.Writer }{o}, pipe) // The struct hides this method.
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.text.Write(p)
	select {
	case o.written <- struct{}{}:
	default:
	}
	return n, err
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// waitFor waits until enough was written, and returns it. It fails if the command ends first.
func (o *output) waitFor(t *testing.T, enough func(text string) bool) string {
	t.Helper()
	text, err := o.wait(enough)
	if err != nil {
		t.Fatalf("%v; so far: %s", err, text)
	}
	return text
}

var errCommandEnded = errors.New("the command has ended without the expected output")

func (o *output) wait(enough func(text string) bool) (string, error) {
	deadline := time.After(testTimeout)
	var failure error
	for {
		text := o.String()
		if enough(text) {
			return text, nil
		}
		if failure != nil {
			return text, failure
		}
		select {
		case <-o.written:
		case <-o.ended:
			failure = errCommandEnded
		case <-deadline:
			failure = errors.New("not written in time")
		}
	}
}

func contains(part string) func(string) bool {
	return func(text string) bool { return strings.Contains(text, part) }
}

func lines(n int) func(string) bool {
	return func(text string) bool { return strings.Count(text, "\n") >= n }
}

// running is a command that runs until it is stopped.
type running struct {
	db             *pgtest.DB
	stdout, stderr *output
	stop           context.CancelFunc // like a first signal
	code           chan int
}

// start starts a command on a database. The end of the test stops it.
func start(t *testing.T, db *pgtest.DB, stdin io.Reader, args ...string) *running {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{db: db, stdout: newOutput(), stderr: newOutput(), stop: cancel, code: make(chan int, 1)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer close(r.stdout.ended)
		defer close(r.stderr.ended)
		r.code <- runCommandLine(ctx, args, withTestGroup("DATABASE_URL="+db.URL, "OUTBOX_CONNECT_TIMEOUT=2m"), stdin, r.stdout, r.stderr)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return r
}

// startWorker starts `outbox run` and waits until it is ready.
func startWorker(t *testing.T, db *pgtest.DB, args ...string) *running {
	t.Helper()
	r := start(t, db, strings.NewReader(""), append([]string{"run"}, args...)...)
	r.stderr.waitFor(t, contains(`"ready"`))
	return r
}

// ends waits for the end, and returns the exit code.
func (r *running) ends(t *testing.T) int {
	t.Helper()
	select {
	case code := <-r.code:
		return code
	case <-time.After(testTimeout):
		t.Fatalf("did not end; stderr: %s", r.stderr)
		return 0
	}
}

// process returns the program as a process of its own.
func process(t *testing.T, environ []string, args ...string) *exec.Cmd {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(withTestGroup(environ...), asProgram+"=1", "HOME="+t.TempDir())
	return cmd
}

// insert commits n events, each of an aggregate of its own, and returns their ids.
func insert(t *testing.T, db *pgtest.DB, n int) []int64 {
	t.Helper()
	rows, err := db.Pool.Query(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'invoice', gen_random_uuid(), 'InvoicePaid', jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i))
		FROM generate_series(1, $1::int) i RETURNING id`, n)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	var ids []int64
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return ids
}

// query returns one value.
func query[T any](t *testing.T, db *pgtest.DB, sql string, args ...any) T {
	t.Helper()
	var value T
	if err := db.Pool.QueryRow(t.Context(), sql, args...).Scan(&value); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return value
}

func execSQL(t *testing.T, db *pgtest.DB, sql string, args ...any) {
	t.Helper()
	if _, err := db.Pool.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// eventually waits until a query returns want.
func eventually[T comparable](t *testing.T, db *pgtest.DB, want T, sql string, args ...any) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if got := query[T](t, db, sql, args...); got != want {
			return fmt.Errorf("%s: still %v, want %v", sql, got, want)
		}
		return nil
	})
}

var invoice = uuid.MustParse("018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091").String()

// execSQLDetached is execSQL for clean-ups, when the context of the test has ended.
func execSQLDetached(t *testing.T, db *pgtest.DB, sql string) {
	t.Helper()
	if _, err := db.Pool.Exec(context.WithoutCancel(t.Context()), sql); err != nil {
		t.Errorf("%s: %v", sql, err)
	}
}
