package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// dumpFunction is a function of PostgreSQL that no publisher calls. Each call makes callgrind write
// the session's instructions since the previous call to a file.
const dumpFunction = "pg_conf_load_time"

// restartUnderCallgrind replaces the server's process with one that runs under callgrind.
func restartUnderCallgrind(b *testing.B, postgres *temppg.Server) {
	b.Helper()
	commandLine, err := os.ReadFile(filepath.Join(postgres.DataDir(), "postmaster.opts"))
	must(b, err)
	program, _, _ := strings.Cut(string(commandLine), ` "`)
	must(b, postgres.Halt(b.Context(), temppg.Fast))

	cmd := exec.CommandContext(b.Context(), "valgrind", "--quiet", "--tool=callgrind", "--vgdb=no",
		"--dump-before="+dumpFunction, "--callgrind-out-file=callgrind.%p", program, "-D", postgres.DataDir())
	cmd.Dir = filepath.Dir(postgres.DataDir())
	cmd.Env = []string{"LC_ALL=C", "TZ=UTC", "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH")}
	var log strings.Builder
	cmd.Stderr = &log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) }
	if os.Geteuid() == 0 { // PostgreSQL runs only as the owner of its data.
		info, err := os.Stat(postgres.DataDir())
		must(b, err)
		owner := info.Sys().(*syscall.Stat_t)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	}
	must(b, cmd.Start())
	b.Cleanup(func() {
		_ = cmd.Wait() // The end of the context has stopped the server.
		if b.Failed() {
			fmt.Fprintf(os.Stderr, "the log of PostgreSQL under callgrind:\n%s", &log)
		}
	})

	pgtest.Eventually(b, func() error {
		conn, err := pgx.Connect(b.Context(), postgres.URL("postgres"))
		if err != nil {
			return err
		}
		return conn.Close(b.Context())
	})
}

// counter counts the instructions of one session of a server that runs under callgrind.
type counter struct {
	postgres *temppg.Server
	conn     *pgx.Conn
	dumps    int
}

var summaryLine = regexp.MustCompile(`(?m)^summary: (\d+)`)

// lowest calls do several times, and returns the lowest count for a call and the dump after it.
// That leaves out rare work, such as splitting an index page or reporting statistics.
func (c *counter) lowest(b *testing.B, do func()) int {
	b.Helper()
	c.dump(b)
	samples := make([]int, 4)
	for i := range samples {
		do()
		samples[i] = c.dump(b)
	}
	return slices.Min(samples)
}

// dump returns the instructions since the previous dump.
func (c *counter) dump(b *testing.B) int {
	b.Helper()
	execute(b, c.conn, "SELECT "+dumpFunction+"()")
	c.dumps++
	name := fmt.Sprintf("callgrind.%d.%d", c.conn.PgConn().PID(), c.dumps)
	file := filepath.Join(filepath.Dir(c.postgres.DataDir()), name)
	text, err := os.ReadFile(file)
	if err != nil {
		b.Fatalf("callgrind has counted nothing (is postgres a script? set OUTBOX_PG_BINDIR): %v", err)
	}
	must(b, os.Remove(file))
	match := summaryLine.FindSubmatch(text)
	if match == nil {
		b.Fatalf("%s has no summary", file)
	}
	instructions, err := strconv.Atoi(string(match[1]))
	must(b, err)
	return instructions
}
