package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/demo"
	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/report"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// benchTimeout bounds a whole bench. Even the shortest one starts many workers, one after another.
const benchTimeout = 5 * time.Minute

// checkNoDatabaseLeft fails the test if a bench has left a database. No other test may use the
// server.
func checkNoDatabaseLeft(t *testing.T, db *pgtest.DB) {
	t.Helper()
	if left := query[string](t, db, "SELECT COALESCE(string_agg(datname, ', '), '') FROM pg_database WHERE starts_with(datname, $1)", measure.DatabasePrefix); left != "" {
		t.Errorf("databases are left over: %s", left)
	}
}

func TestBench(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	t.Run("answers every question, with a page of charts, and leaves no database", func(t *testing.T) {
		t.Parallel()
		db := pgtest.DatabaseOn(t, pgtest.Cluster(t))
		page := filepath.Join(t.TempDir(), "report.html")
		var stdout, stderr bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), benchTimeout)
		defer cancel()
		args := []string{"bench", "--for", "1s", "-o", "json", "--html", page}
		code := runCommandLine(ctx, args, []string{"DATABASE_URL=" + db.URL}, strings.NewReader(""), &stdout, &stderr)
		o := outcome{code, stdout.String(), stderr.String()}.succeeds(t)
		html, err := os.ReadFile(page)
		if err != nil || strings.Count(string(html), "<svg ") != 4 {
			t.Errorf("page: %v: %s", err, html)
		}
		var r report.Report
		if err := json.Unmarshal([]byte(o.stdout), &r); err != nil {
			t.Fatalf("%v: %s", err, o.stdout)
		}
		groups := make(map[string]int)
		for _, result := range r.Results {
			group, _, _ := strings.Cut(result.Name, "/")
			groups[group]++
			// A handler can start before the publisher has its answer.
			if f := result.Figures[0]; group != "Idle" && group != "Latency" && (f.Value <= 0 || f.Ratio <= 0) {
				t.Errorf("%s: %+v", result.Name, f)
			}
		}
		if want := map[string]int{"Latency": 4, "Drain": 3, "Publish": 3, "PublishBatch": 2, "Idle": 1}; !maps.Equal(groups, want) {
			t.Errorf("%v, want %v", groups, want)
		}
		checkNoDatabaseLeft(t, db)
	})
	t.Run("prints tables where nothing else was asked for", func(t *testing.T) {
		t.Parallel()
		r := report.Report{Results: []measure.Result{{Name: "Idle", Figures: []measure.Figure{{Unit: "queries/s", Value: 2}}}}}
		var text, json strings.Builder
		if err := errors.Join(demo.WriteBenchReport(&text, r, "text"), demo.WriteBenchReport(&json, r, "json")); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(text.String(), "A WORKER WITH NOTHING TO DO") || !strings.Contains(json.String(), `"unit": "queries/s"`) {
			t.Errorf("%s%s", &text, &json)
		}
	})
}

func TestBenchInterrupted(t *testing.T) {
	t.Parallel()
	for name, reached := range map[string]string{
		"while it starts":    "SELECT EXISTS (SELECT FROM pg_database WHERE starts_with(datname, $1))",
		"while it publishes": "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE starts_with(datname, $1) AND query LIKE '%INSERT INTO events.outbox%')",
	} {
		t.Run(name+", it drops its databases", func(t *testing.T) {
			t.Parallel()
			db := pgtest.DatabaseOn(t, pgtest.Cluster(t))
			cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "bench", "--for", "1m", "--html", filepath.Join(t.TempDir(), "report.html"))
			var stdout bytes.Buffer
			cmd.Stdout = &stdout
			stderr := begin(t, cmd)
			eventually(t, db, true, reached, measure.DatabasePrefix)
			send(t, cmd, syscall.SIGINT)
			if code := exitCode(t, cmd); code != cli.ExitFailure || stderr.String() != "outbox: interrupted\n" || stdout.Len() > 0 {
				t.Errorf("exit code %d, stderr %q, stdout %q", code, stderr, &stdout)
			}
			checkNoDatabaseLeft(t, db)
		})
	}
}

func TestBenchThatCannot(t *testing.T) {
	t.Parallel()

	t.Run("a role that may not create databases", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		role := strings.ReplaceAll(db.Name, "outbox_test", "nobody")
		execSQL(t, db, "CREATE ROLE "+role)
		t.Cleanup(func() { execSQLDetached(t, db, "DROP ROLE "+role) })
		for _, command := range []string{"bench", "demo"} {
			execute(t, "", nil, command, "--database-url", withParameter(t, db.URL, "role", role)).
				fails(t, cli.ExitFailure, "may not create databases, and "+command+" works in temporary ones: ALTER ROLE", "CREATEDB")
		}
	})
	t.Run("a page that cannot be written, and too little time", func(t *testing.T) {
		t.Parallel()
		for args, want := range map[string]string{
			"--html /nonexistent/report.html": "--html: there is no folder /nonexistent",
			"--html /":                        "--html: / is a folder",
			"--html=":                         "--html is empty",
			"--for 10ms":                      "--for 10ms is less than 1s",
			"--for soon":                      `--for: "soon" is not a duration`,
		} {
			execute(t, "", []string{nowhere}, append([]string{"bench"}, strings.Fields(args)...)...).fails(t, cli.ExitUsage, want)
		}
	})
	t.Run("a folder that takes no files", func(t *testing.T) {
		t.Parallel()
		if runtime.GOOS != "linux" {
			t.Skip("there is no /proc")
		}
		execute(t, "", []string{nowhere}, "bench", "--html", "/proc/report.html").
			fails(t, cli.ExitFailure, "--html: cannot write to folder /proc: no such file or directory")
	})
	t.Run("a server that is not there", func(t *testing.T) {
		t.Parallel()
		folder := t.TempDir()
		execute(t, "", []string{nowhere}, "bench", "--html", filepath.Join(folder, "report.html")).fails(t, cli.ExitFailure, "cannot reach PostgreSQL at 127.0.0.1:1")
		if files, err := os.ReadDir(folder); err != nil || len(files) > 0 {
			t.Errorf("files are left over: %v, %v", files, err)
		}
	})
}
