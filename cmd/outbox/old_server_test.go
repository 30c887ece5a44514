package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

func TestOldServerIsRefused(t *testing.T) {
	tier.In(t, tier.Versions)
	t.Parallel()
	const want = "needs PostgreSQL 15 or later, and this server has version 14"
	url := pgtest.Cluster(t, func(o *temppg.Options) { o.Major = 14 }).URL("postgres")
	conn, err := pgx.Connect(t.Context(), url)
	expect.NoError(t, err)
	defer conn.Close(t.Context())
	run := func(line string, args ...string) outcome {
		return execute(t, "", []string{"DATABASE_URL=" + url}, append(strings.Fields(line), args...)...)
	}
	objects := func() (n int) {
		const count = "SELECT (SELECT count(*) FROM pg_depend) + (SELECT count(*) FROM pg_namespace)"
		expect.NoError(t, conn.QueryRow(t.Context(), count).Scan(&n))
		return n
	}
	refusesCommands := func() {
		before := objects()
		for _, line := range []string{"migrate up", "doctor", "run --sink discard", "run --sink discard --once", "run --sink discard --dry-run"} {
			o := run(line)
			said := strings.Join(strings.Fields(o.stdout+o.stderr), " ")
			if o.code == cli.ExitOK || !strings.Contains(said, want) || strings.Contains(said, "outbox migrate up") {
				t.Errorf("%s: got exit code %d and %q, want a failure with only %q", line, o.code, said, want)
			}
		}
		expect.Equal(t, "objects", objects(), before)
	}
	refusesCommands()
	run("status").fails(t, cli.ExitFailure, want)

	scripts := []string{run("migrate sql --format goose-new").succeeds(t).stdout}
	for _, format := range []string{"plain", "psql", "goose"} {
		for _, versions := range []string{"", " --to 10", " --from 26"} {
			line := "migrate sql --format " + format + versions
			dir := t.TempDir()
			expect.Equal(t, "exit code", run(line, "--dir", dir).code, cli.ExitOK)
			files, err := filepath.Glob(filepath.Join(dir, "*.sql"))
			expect.NoError(t, err)
			files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, ".down.sql") })
			first, err := os.ReadFile(files[0])
			expect.NoError(t, err)
			scripts = append(scripts, string(first), run(line).succeeds(t).stdout)
		}
	}
	for _, script := range scripts {
		firstStatement, _, _ := strings.Cut(script, "$$;")
		for _, sql := range []string{script, firstStatement + "$$"} {
			_, err := conn.Exec(t.Context(), sql)
			expect.Error(t, err, want)
		}
	}

	// On such a server, the steps run up to 26.
	_, withoutCheck, _ := strings.Cut(run("migrate sql --to 26").succeeds(t).stdout, "$$;")
	_, err = conn.Exec(t.Context(), withoutCheck)
	expect.NoError(t, err)
	refusesCommands()
}
