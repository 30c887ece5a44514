package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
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

func TestUnknownVariables(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	with := func(line string, variables ...string) outcome {
		return execute(t, "", append(variables, "DATABASE_URL="+db.URL), strings.Fields(line)...)
	}
	const (
		run     = "run --dry-run --sink http://127.0.0.1:1/"
		archive = run + " --archive-at 04:00"
		secret  = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	)
	// The default would expose or delete events, against the variable's value.
	for _, c := range []struct{ line, variable, meant, cure string }{
		{run, "OUTBOX_WEBHOOK_SECRETS=" + secret, "OUTBOX_WEBHOOK_SECRET", "--webhook-secret " + secret},
		{run, "OUTBOX_WEBHOOK_KEY=" + secret, "OUTBOX_WEBHOOK_SECRET", "--sink-secret webhook=none"},
		{run, "OUTBOX_SINK_TYPE=webhook=Paid", "OUTBOX_SINK_TYPES", "--sink-types webhook=*"},
		{archive, "OUTBOX_RETENTION_DAYS=365", "OUTBOX_RETENTION", "--retention 30d"},
		{"archive", "OUTBOX_RETENTION_PERIOD=1y", "OUTBOX_RETENTION", "--older-than 30d"},
		{"archive", "OUTBOX_RETENTION_WEEKS=5", "OUTBOX_RETENTION", "--older-than 30d"},
	} {
		name, _, _ := strings.Cut(c.variable, "=")
		with(c.line, c.variable).fails(t, cli.ExitUsage, name+" sets nothing", "set "+c.meant)
		for _, line := range []string{c.line + " " + c.cure, "run --dry-run --sink discard", "status"} {
			o := with(line, c.variable)
			expect.Equal(t, line+" with "+name+": exit code", o.code, cli.ExitOK, o.stderr)
		}
	}

	// These belong to the service, to a Docker link, or to another command.
	shared := strings.Fields(`OUTBOX_ENABLED=true OUTBOX_URL=x OUTBOX_DATABASE=shop OUTBOX_POLL_INTERVAL_MS=500
		OUTBOX_RETENTION_DAYS=7 OUTBOX_SINK_TYPE=kafka OUTBOX_WEBHOOK_URL=x OUTBOX_SINK_NAME=/web/outbox-sink
		OUTBOX_VERSION=v1 OUTBOX_TIMEOUT=5s OUTBOX_DRY_RUN=no OUTBOX_LIMIT=9 OUTBOX_FROM=nats://x OUTBOX_WEBHOOK_SECRET=` + secret)
	for _, line := range []string{
		archive, "run --once --sink discard", "migrate up", "migrate sql", "archive", "events list", "dead retry --all --yes",
		"publish --aggregate-type a --aggregate-id 1 --type Paid --data 1",
	} {
		o := with(line, shared...)
		expect.Equal(t, line+": exit code", o.code, cli.ExitOK, o.stderr)
	}
	with("archive", "OUTBOX_DRY_RUN=yes").fails(t, cli.ExitUsage, "works only as a flag")

	o := with("run --once --sink discard",
		"OUTBOX_SCHEMA=x", "OUTBOX_SINK_URL=overridden", // Only these two are logged.
		"OUTBOX_MAX_BODY=1", "OUTBOX_SNIK=", "OUTBOX_TEST_DATABASE_URL=x", "OUTBOX_ENV_OUTBOX_GROUP=x",
		"OUTBOX_SERVICE_HOST=x", "OUTBOX_AUDIT_SERVICE_PORT_HTTP=1", "OUTBOX_AUDIT_PORT=tcp://x:1",
		"OUTBOX_SOURCE_PORT=udp://x:1", "OUTBOX_AUDIT_PORT_80_TCP_ADDR=x")
	if o.code != cli.ExitOK || strings.Count(o.stderr, "variable_ignored") != 2 || strings.Contains(o.stderr, `"warn"`) {
		t.Errorf("got %+v, want a start, and two lines variable_ignored at level info", o)
	}
}
