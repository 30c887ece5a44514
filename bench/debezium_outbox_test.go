package bench

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// outboxRelay is `outbox run` with a named group. Each start is a new process.
type outboxRelay struct {
	binary   string
	profiled bool // The binary contains the profiler.

	process *exec.Cmd
	input   io.Writer
	output  io.Reader
}

func (r *outboxRelay) command(t *turn, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.b.Context(), r.binary, append(args, "--database-url", t.url(turnDatabase))...)
	// The user's variables could change the settings, or name another server.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "OUTBOX_") })
	return cmd
}

func (r *outboxRelay) prepare(t *turn) string {
	mustRun(t.b, r.command(t, "migrate", "up"))
	return "SELECT events.publish($1::text, $2::text, 'OrderPlaced', $3::text::jsonb)"
}

func (r *outboxRelay) start(t *turn) {
	cmd := r.command(t, "run", "--group", "relay", "--sink", "kafka://"+t.kafka.Address())
	var log bytes.Buffer
	cmd.Stderr = &log
	var err error
	r.input, err = cmd.StdinPipe()
	must(t.b, err)
	r.output, err = cmd.StdoutPipe()
	must(t.b, err)
	must(t.b, cmd.Start())
	r.process = cmd
	t.b.Cleanup(func() {
		_ = cmd.Wait() // The context has killed a process that was not stopped.
		if t.b.Failed() {
			fmt.Fprintf(os.Stderr, "the log of %s:\n%s", r.binary, &log)
		}
	})
}

// settle waits for published_at, which a named group sets after the delivery.
func (*outboxRelay) settle(t *turn) {
	t.await("SELECT max(id) IS NULL FROM events.outbox WHERE published_at IS NULL")
}

func (r *outboxRelay) stop(t *turn) {
	must(t.b, r.process.Process.Signal(syscall.SIGTERM))
	must(t.b, r.process.Wait())
}

func (*outboxRelay) park(*turn) {}

func (r *outboxRelay) pid() int { return r.process.Process.Pid }

// profileTo ends the current CPU profile, and begins another unless file is empty.
func (r *outboxRelay) profileTo(b *testing.B, file string) {
	b.Helper()
	_, err := fmt.Fprintln(r.input, file)
	must(b, err)
	_, err = r.output.Read(make([]byte, 1))
	must(b, err)
}

// profiler is the other end of profileTo. The released binary has no profiler, so the build adds
// this file to its main package.
const profiler = `package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"runtime/pprof"
)

func init() {
	go func() {
		for names := bufio.NewScanner(os.Stdin); names.Scan(); {
			pprof.StopCPUProfile()
			if names.Text() != "" {
				file, err := os.Create(names.Text())
				if err == nil {
					err = pprof.StartCPUProfile(file)
				}
				if err != nil {
					log.Fatal(err)
				}
			}
			fmt.Println()
		}
	}()
}
`

// buildOutbox builds the working tree's command, and returns the path of the binary.
func buildOutbox(b *testing.B, profiled bool) string {
	b.Helper()
	folder := b.TempDir()
	binary := filepath.Join(folder, "outbox")
	build := exec.CommandContext(b.Context(), "go", "-C", fromRoot(b, "cmd/outbox"), "build", "-o", binary)
	if profiled {
		source := filepath.Join(folder, "profiler.go")
		must(b, os.WriteFile(source, []byte(profiler), 0o600))
		overlay, err := json.Marshal(map[string]map[string]string{"Replace": {"bench_profiler.go": source}})
		must(b, err)
		must(b, os.WriteFile(source+".json", overlay, 0o600))
		build.Args = append(build.Args, "-overlay", source+".json")
	}
	mustRun(b, build)
	return binary
}

// fromRoot resolves a path against the repository's root, where the user runs make.
func fromRoot(b *testing.B, path string) string {
	b.Helper()
	if filepath.IsAbs(path) {
		return path
	}
	path, err := filepath.Abs(filepath.Join("..", path))
	must(b, err)
	return path
}

func mustRun(b *testing.B, cmd *exec.Cmd) {
	b.Helper()
	if output, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}
