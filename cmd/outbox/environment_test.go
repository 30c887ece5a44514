package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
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
	for typed, meant := range map[string]string{
		"OUTBOX_CONCURENCY": "CONCURRENCY", "OUTBOX_SNIK": "SINK", "OUTBOX_SINK_URL": "SINK", "outbox_group": "GROUP",
		"OUTBOX_LOGLEVEL": "LOG_LEVEL", "OUTBOX_RETENTION_DAYS": "RETENTION", "OUTBOX_WEBHOOK_SECRETS": "WEBHOOK_SECRET",
	} {
		o := execute(t, "", []string{typed + "=sesame"}, "version")
		if want := "outbox: " + typed + " is ignored: did you mean OUTBOX_" + meant + "?\n"; o.code != cli.ExitOK || o.stderr != want {
			t.Errorf("%+v, want %s", o, want)
		}
	}
	quiet := []string{"OUTBOX_MAX_BODY=1", "OUTBOX_SNIK=", "OUTBOX_TEST_DATABASE_URL=x", "OUTBOX_SERVICE_HOST=x", "OUTBOX_AUDIT_PORT=tcp://x:1"}
	execute(t, "", append(quiet, "OUTBOX_SCHEMA=x"), "version").succeeds(t)

	log := execute(t, "", append(quiet, "OUTBOX_SCHEMA=x", "OUTBOX_SINKS=x"), "run").stderr
	if strings.Count(log, "variable_ignored") != 2 || !strings.Contains(log, `"warn","variable":"OUTBOX_SINKS","did_you_mean":"OUTBOX_SINK"`) {
		t.Errorf("log: %s", log)
	}
}
