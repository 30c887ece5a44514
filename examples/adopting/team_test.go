package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hibiken/asynq"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/redistest"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// team is the production system of the team that moves: PostgreSQL behind PgBouncer, Redis, the
// mail service, and the programs that it can deploy.
type team struct {
	t         *testing.T
	db        *pgtest.DB
	pooledURL string
	redis     asynq.RedisClientOpt
	mail      *receiver
	outbox    string // the path of the program outbox
}

func newTeam(t *testing.T) *team {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	pooler := db.PgBouncer(t, "pool_mode = transaction")
	return &team{
		t:         t,
		db:        db,
		pooledURL: pooler.URL + "&default_query_exec_mode=exec",
		redis:     asynq.RedisClientOpt{Network: "unix", Addr: redistest.New(t).Socket},
		mail:      newReceiver(t),
		outbox:    buildOutbox(t),
	}
}

func buildOutbox(t *testing.T) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "outbox")
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", path, ".")
	build.Dir = "../../cmd/outbox"
	output, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("build outbox: %v\n%s", err, output)
	}
	return path
}

func (tm *team) freeAddress() string {
	tm.t.Helper()
	address, err := freeport.Address()
	if err != nil {
		tm.t.Fatal(err)
	}
	return address
}

// command returns a command of the example.
func (tm *team) command(args ...string) *exec.Cmd {
	tm.t.Helper()
	self, err := os.Executable()
	if err != nil {
		tm.t.Fatal(err)
	}
	cmd := exec.Command(self, args...)
	cmd.Env = append(os.Environ(),
		asProgram+"=1",
		"DATABASE_URL="+tm.pooledURL,
		"DIRECT_URL="+tm.db.URL,
		"REDIS_URL=redis-socket://"+tm.redis.Addr,
		"MAIL_URL="+tm.mail.url,
	)
	return cmd
}

// migrate runs the team's goose up or down to a version.
func (tm *team) migrate(version string) {
	tm.t.Helper()
	output, err := tm.command("migrate", version).CombinedOutput()
	if err != nil {
		tm.t.Fatalf("migrate to %s: %v\n%s", version, err, output)
	}
	tm.t.Logf("goose, to version %s\n%s", version, output)
}

// start starts one of the example's programs.
func (tm *team) start(program string) *process {
	tm.t.Helper()
	address := tm.freeAddress()
	cmd := tm.command(program)
	cmd.Env = append(cmd.Env, "HTTP_ADDR="+address)
	return startProcess(tm.t, cmd, address)
}

// deploy starts one of the example's programs, and waits until it is ready.
func (tm *team) deploy(program string) *process {
	tm.t.Helper()
	p := tm.start(program)
	p.awaitReady()
	return p
}

// outboxCommand returns a command line of the guide as a command for the shell.
func (tm *team) outboxCommand(line string) *exec.Cmd {
	tm.t.Helper()
	requireInGuide(tm.t, line)
	cmd := exec.Command("sh", "-c", "exec "+line)
	cmd.Env = append(os.Environ(),
		"PATH="+filepath.Dir(tm.outbox)+string(os.PathListSeparator)+os.Getenv("PATH"),
		"DATABASE_URL="+tm.pooledURL,
		"DIRECT_URL="+tm.db.URL,
	)
	return cmd
}

// operate runs a command line of the guide with further variables. It must succeed.
func (tm *team) operate(line string, variables ...string) {
	tm.t.Helper()
	cmd := tm.outboxCommand(line)
	cmd.Env = append(cmd.Env, variables...)
	output, err := cmd.CombinedOutput()
	if err != nil {
		tm.t.Fatalf("%s: %v\n%s", line, err, output)
	}
	tm.t.Logf("$ %s\n%s", line, output)
}

// runPooled runs a script of SQL through the pooler.
func (tm *team) runPooled(script string) {
	tm.t.Helper()
	conn, err := pgx.Connect(tm.t.Context(), tm.pooledURL)
	if err != nil {
		tm.t.Fatal(err)
	}
	defer conn.Close(tm.t.Context())
	_, err = conn.Exec(tm.t.Context(), script)
	if err != nil {
		tm.t.Fatal(err)
	}
}

// awaitOutput repeats a command line of the guide until its output contains all the texts. The exit
// code does not matter, because `outbox status` reports problems with it.
func (tm *team) awaitOutput(line string, texts ...string) {
	tm.t.Helper()
	pgtest.Eventually(tm.t, func() error {
		output, err := tm.outboxCommand(line).CombinedOutput()
		for _, text := range texts {
			if !strings.Contains(string(output), text) {
				return fmt.Errorf("%s does not say %q (error: %v):\n%s", line, text, err, output)
			}
		}
		tm.t.Logf("$ %s\n%s", line, output)
		return nil
	})
}

// enqueue starts a nightly task now.
func (tm *team) enqueue(task *asynq.Task) {
	tm.t.Helper()
	client := asynq.NewClient(tm.redis)
	defer client.Close()
	_, err := client.Enqueue(task)
	if err != nil {
		tm.t.Fatal(err)
	}
}

// count returns the number of rows of a FROM clause, such as "events.outbox WHERE id > $1".
func (tm *team) count(from string, args ...any) int {
	tm.t.Helper()
	var n int
	err := tm.db.Pool.QueryRow(tm.t.Context(), "SELECT count(*) FROM "+from, args...).Scan(&n)
	if err != nil {
		tm.t.Fatal(err)
	}
	return n
}

// awaitCount waits until a FROM clause has the wanted number of rows.
func (tm *team) awaitCount(want int, from string, args ...any) {
	tm.t.Helper()
	pgtest.Eventually(tm.t, func() error {
		got := tm.count(from, args...)
		if got != want {
			return fmt.Errorf("%d rows, want %d, in %s", got, want, from)
		}
		return nil
	})
}
