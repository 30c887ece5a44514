package run

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestRunFlags(t *testing.T) {
	t.Parallel()

	t.Run("have the defaults of the design", func(t *testing.T) {
		t.Parallel()
		cmd := NewCommand(&cli.App{})
		for name, want := range map[string]string{
			"batch-size": "50", "max-batch-size": "1000", "max-batch-bytes": "4MiB", "concurrency": "64", "durable-marks": "false", "admin-addr": "", "audit": "false", "archive-at": "", "archive-zone": "", "retention": "30d",
			"handler-timeout": "30s", "shutdown-grace": "30s", "max-attempts": "10", "poll-interval": "1s",
			"degraded-poll-interval": "250ms", "connect-timeout": "10s", "ordering": "per-aggregate", "log-level": "info",
		} {
			if f := cmd.Flags().Lookup(name); f == nil || f.DefValue != want {
				t.Errorf("--%s: %+v, want %s", name, f, want)
			}
		}
	})
	t.Run("show no default that they would refuse", func(t *testing.T) {
		t.Parallel()
		NewCommand(&cli.App{}).Flags().VisitAll(func(f *pflag.Flag) {
			if strings.HasPrefix(f.DefValue, "0") && f.Value.Set(f.DefValue) != nil {
				t.Errorf("--%s has the default %s: pass the library's constant", f.Name, f.DefValue)
			}
		})
	})
	t.Run("name the library's retry delays", func(t *testing.T) {
		t.Parallel()
		_, list, _ := strings.Cut(NewCommand(&cli.App{}).Flags().Lookup("retry-delays").Usage, "(default ")
		delays, err := flagtype.ParseDelays(strings.TrimSuffix(list, ")"))
		expect.NoError(t, err)
		for attempt := 1; attempt <= dispatch.DefaultMaxAttempts; attempt++ {
			named := delays[min(attempt, len(delays))-1]
			got, _ := dispatch.DefaultRetry().Delay(attempt)
			if got < named || got > named+named/10 {
				t.Errorf("attempt %d: the library waits %s, want the help's %s plus jitter", attempt, got, named)
			}
		}
	})
	t.Run("reach the worker, and so do their variables", func(t *testing.T) {
		t.Parallel()
		values := map[string]string{
			"batch-size": "51", "max-batch-size": "1001", "max-batch-bytes": "5MiB", "concurrency": "65", "durable-marks": "true", "audit": "true", "archive-at": "04:05", "archive-zone": "Asia/Seoul", "retention": "49h",
			"handler-timeout": "31s", "shutdown-grace": "32s", "max-attempts": "11", "poll-interval": "2s",
			"degraded-poll-interval": "251ms", "connect-timeout": "11s", "ordering": "none", "listen-url": "postgres://direct/db",
			"database-url": "postgres://main/db",
		}
		byFlags := []string{}
		byVariables := map[string]string{}
		for name, value := range values {
			byFlags = append(byFlags, "--"+name+"="+value)
			byVariables[cli.VariableName(name)] = value
		}
		for _, given := range []struct {
			args        []string
			environment map[string]string
		}{{byFlags, nil}, {nil, byVariables}} {
			app := &cli.App{Env: given.environment}
			cmd := &cobra.Command{Use: "run"}
			f := addRunFlags(cmd)
			if err := cmd.ParseFlags(given.args); err != nil {
				t.Fatal(err)
			}
			if err := app.ReadEnvironment(cmd); err != nil {
				t.Fatal(err)
			}
			target, err := database.Resolve(app, cmd, &f.database)
			if err != nil {
				t.Fatal(err)
			}
			c, err := workerConfig(app, cmd, f, target)
			if err != nil {
				t.Fatal(err)
			}
			got := []any{
				c.BatchSize, c.MaxBatchSize, c.MaxBatchBytes, c.Concurrency, c.HandlerTimeout.String(), c.ShutdownGrace.String(),
				c.MaxAttempts, c.PollInterval.String(), c.DegradedPollInterval.String(), c.ConnectTimeout.String(), int(c.Ordering), c.ListenURL, c.DatabaseURL, c.DurableMarks, c.Audit, c.ArchiveAt, c.ArchiveZone, c.Retention.String(),
			}
			want := []any{
				51, 1001, 5 << 20, 65, "31s", "32s", 11, "2s", "251ms", "11s", 1, "postgres://direct/db", "postgres://main/db", true, true, "04:05", "Asia/Seoul", "49h0m0s",
			}
			for i := range want {
				if got[i] != want[i] {
					t.Errorf("value %d is %v, want %v", i, got[i], want[i])
				}
			}
		}
	})
	t.Run("leave the connect timeout to the URLs", func(t *testing.T) {
		t.Parallel()
		for line, want := range map[string]string{
			"--listen-url postgres://direct/db?connect_timeout=3":                       "10s",
			"--listen-url postgres://direct/db?connect_timeout=30":                      "30s",
			"--listen-url postgres://direct/db?connect_timeout=30 --connect-timeout 5s": "5s",
		} {
			app := &cli.App{Env: map[string]string{"PGHOST": "h"}}
			cmd := &cobra.Command{Use: "run"}
			f := addRunFlags(cmd)
			expect.NoError(t, cmd.ParseFlags(strings.Fields(line)))
			target, err := database.Resolve(app, cmd, &f.database)
			expect.NoError(t, err)
			c, err := workerConfig(app, cmd, f, target)
			expect.NoError(t, err)
			expect.Equal(t, line, c.ConnectTimeout.String(), want)
		}
	})
	t.Run("that were left open give way to those that were set", func(t *testing.T) {
		t.Parallel()
		for line, want := range map[string][4]string{
			"--batch-size 2000":                        {"2000", "2000", "1s", "250ms"},
			"--max-batch-size 20":                      {"20", "20", "1s", "250ms"},
			"--poll-interval 100ms":                    {"50", "1000", "100ms", "100ms"},
			"--batch-size 7 --max-batch-size 7":        {"7", "7", "1s", "250ms"},
			"--log-level= --ordering= --log-format=":   {"50", "1000", "1s", "250ms"},
			"--max-batch-size 60 --poll-interval 300s": {"50", "60", "5m0s", "250ms"},
		} {
			app := &cli.App{Env: map[string]string{"PGHOST": "h"}}
			cmd := &cobra.Command{Use: "run"}
			f := addRunFlags(cmd)
			if err := cmd.ParseFlags(strings.Fields(line)); err != nil {
				t.Fatal(err)
			}
			target, err := database.Resolve(app, cmd, &f.database)
			if err != nil {
				t.Fatal(err)
			}
			c, err := workerConfig(app, cmd, f, target)
			if err != nil {
				t.Fatal(err)
			}
			got := [4]string{fmt.Sprint(c.BatchSize), fmt.Sprint(c.MaxBatchSize), c.PollInterval.String(), c.DegradedPollInterval.String()}
			if got != want || f.logLevel.Value != "info" || f.ordering.Value != "per-aggregate" || f.logFormat.Value != "auto" {
				t.Errorf("%s: %v, want %v", line, got, want)
			}
		}
	})
}
