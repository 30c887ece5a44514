package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestValuesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	app := &cli.App{Env: map[string]string{}}
	cmd, _, _ := newRootCommand(app).Find([]string{"run"})
	cases := []struct{ flag, typed, want string }{
		{"max-batch-bytes", "8MB", "8MiB"},
		{"retention", "1Y", "365d"},
		{"single", "yes", "true"},
		{"audit", "Off", "false"},
		{"log-level", "WARNING", "warn"},
		{"ordering", "PER_AGGREGATE", "per-aggregate"},
		{"concurrency", "8\r", "8"},
		{"group", `"relay"`, "relay"},
		{"source", "'a'", "'a'"},
	}
	for _, c := range cases {
		app.Env[cli.VariableName(c.flag)] = c.typed
	}
	if err := app.ReadEnvironment(cmd); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		if got := cmd.Flag(c.flag).Value.String(); got != c.want {
			t.Errorf("--%s: %q is %q, want %q", c.flag, c.typed, got, c.want)
		}
	}
}

func TestMisspeltVariables(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	with := func(line string, variables ...string) outcome {
		return execute(t, "", append(variables, "DATABASE_URL="+db.URL), strings.Fields(line)...)
	}
	for typed, meant := range map[string]string{
		"OUTBOX_CONCURENCY": "CONCURRENCY", "OUTBOX_SNIK": "SINK", "OUTBOX_SINK_URL": "SINK", "outbox_group": "GROUP",
		"OUTBOX_LOGLEVEL": "LOG_LEVEL", "OUTBOX_RETENTION_DAYS": "RETENTION", "OUTBOX_WEBHOOK_SECRETS": "WEBHOOK_SECRET",
		"OUTBOX_SINK_TYPE": "SINK_TYPES", "OUTBOX_SINK_2": "SINK", "OUTBOX_CONSOLE_PASSWORD": "CONSOLE_PASSWORD_FILE",
	} {
		with("run --dry-run", "OUTBOX_SINK=discard", typed+"=sesame").
			fails(t, cli.ExitUsage, typed+" sets nothing, but looks like OUTBOX_"+meant+":")

		// These commands would not read the right name either.
		with("status", typed+"=sesame").succeeds(t)
		with("version", typed+"=sesame").succeeds(t)
	}
	with("archive", "OUTBOX_RETENTION_DAYS=365").fails(t, cli.ExitUsage, "looks like OUTBOX_RETENTION:")
	with("archive --older-than 365d", "OUTBOX_RETENTION_DAYS=365").succeeds(t)
	with("migrate up", "OUTBOX_DATABASE_URI=sesame").fails(t, cli.ExitUsage, "looks like OUTBOX_DATABASE_URL:")

	o := with("run --once --sink discard",
		"OUTBOX_SCHEMA=x", "OUTBOX_SINK_URL=overridden", // Only these two are logged.
		"OUTBOX_MAX_BODY=1", "OUTBOX_SNIK=", "OUTBOX_TEST_DATABASE_URL=x", "OUTBOX_ENV_OUTBOX_GROUP=x",
		"OUTBOX_SERVICE_HOST=x", "OUTBOX_AUDIT_SERVICE_PORT_HTTP=1", "OUTBOX_AUDIT_PORT=tcp://x:1",
		"OUTBOX_SOURCE_PORT=udp://x:1", "OUTBOX_AUDIT_PORT_80_TCP_ADDR=x")
	if o.code != cli.ExitOK || strings.Count(o.stderr, "variable_ignored") != 2 || strings.Contains(o.stderr, `"warn"`) {
		t.Errorf("got %+v, want a start, and two lines variable_ignored at level info", o)
	}
}
