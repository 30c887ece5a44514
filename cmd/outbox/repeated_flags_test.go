package main

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// quietFlags lists the flags that take two values without a message, by the reason. An entry is a
// flag of all commands, or a command and its flag.
var quietFlags = map[string][]string{
	"it keeps every value": {
		"--sink", "--sink-types", "--sink-former-name", "--sink-former-subscriber", "--sink-unrelated-subscriber",
		"--sink-secret", "--sink-secret-file", "--sink-header", "--webhook-header", "--webhook-secret",
		"--webhook-secret-file", "--secret-file", "events list --data", "dead list --data",
		"group forget-standby --type",
	},
	"it checks for repeats itself": {"erase --aggregate", "--attribute", "--sink-token-file"},
	"the last value is a harmless override": {
		"--log-level", "--log-format", "--output", "--format", "--limit", "--lines", "--timeout", "--connect-timeout",
		"--batch-size", "--max-batch-size", "--max-batch-bytes", "--max-body", "--concurrency",
		"--handler-timeout", "--shutdown-grace", "--max-attempts", "--poll-interval", "--degraded-poll-interval",
		"--next-run-within", "--ordering", "--archive-zone", "--webhook-format", "--console-label",
		"--console-payloads", "--confirm", "--for", "--sink-rate",
		"--sink-concurrency", "--sink-retry-delays", "--sink-max-attempts", "--sink-aggregate-key", "--sink-format",
	},
}

// anyValue stands in for a flag's value, and accepts any text.
type anyValue struct {
	pflag.Value
	text string
}

func (v *anyValue) String() string { return v.text }

func (v *anyValue) Set(text string) error {
	v.text = text
	return nil
}

// messageFor returns what a command says about the values of a flag. The command does not run.
func messageFor(t *testing.T, command, flag string, values ...string) string {
	t.Helper()
	args := strings.Fields(command)
	for _, value := range values {
		args = append(args, "--"+flag+"="+value)
	}
	var stderr strings.Builder
	app := cli.NewApp(args, nil, nil, io.Discard, &stderr)
	root := newRootCommand(app)
	cmd, _, err := root.Find(args)
	expect.NoError(t, err)
	cmd.Args = cobra.ArbitraryArgs
	cmd.PreRunE = nil
	cmd.RunE = func(*cobra.Command, []string) error { return nil }
	cmd.Flag(flag).Value = &anyValue{Value: cmd.Flag(flag).Value}
	app.Execute(t.Context(), root)
	return stderr.String()
}

func TestEveryFlagDecidesOnRepeats(t *testing.T) {
	t.Parallel()
	var quiet, seen []string
	for _, flags := range quietFlags {
		quiet = append(quiet, flags...)
	}
	commands := []*cobra.Command{newRootCommand(&cli.App{})}
	for i := 0; i < len(commands); i++ {
		commands = append(commands, commands[i].Commands()...)
		command := cli.CommandName(commands[i])
		commands[i].Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				return
			}
			flag := "--" + f.Name
			seen = append(seen, flag, command+" "+flag)
			wantQuiet := slices.Contains(quiet, flag) || slices.Contains(quiet, command+" "+flag)
			message := messageFor(t, command, f.Name, "a", "b")
			switch {
			case wantQuiet:
				expect.Equal(t, command+" with two values of "+flag, message, "")
			case !strings.Contains(message, flag):
				t.Errorf("%s drops a value of %s in silence: add it to singleValueFlags in package cli, or to quietFlags", command, flag)
			default:
				expect.Equal(t, command+" with the same "+flag+" twice", messageFor(t, command, f.Name, "a", "a"), "")
			}
		})
	}
	for _, flag := range quiet {
		if !slices.Contains(seen, flag) {
			t.Errorf("quietFlags has %s, which does not exist", flag)
		}
	}
}

func TestRepeatedFlagShowsNoValue(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"status --database-url", "doctor --listen-url", "receive --from", "console --console-password-file",
		"run --webhook-token-file", "publish --data",
	} {
		command, flag, _ := strings.Cut(line, " --")
		for _, form := range []string{"$", "postgres://ann:$@db/a", "postgres://ann:12/$@db/a", "host=db password=$", "postgres://db/a?password=$"} {
			value := strings.ReplaceAll(form, "$", testSecret)
			message := messageFor(t, command, flag, value+"1", value+"2")
			if message == "" || strings.Contains(message, testSecret) {
				t.Errorf("%s %s: got %q, want a warning without the secret", line, form, message)
			}
		}
	}
}

func TestSecondDatabaseURL(t *testing.T) {
	t.Parallel()
	first := pgtest.Database(t)
	last := pgtest.Database(t)
	insert(t, last, 1)
	firstName := query[string](t, first, "SELECT current_database()")
	lastName := query[string](t, last, "SELECT current_database()")
	both := []string{"--database-url", first.URL, "--database-url", last.URL}

	o := execute(t, "", nil, append([]string{"events", "list", "--state", "all", "-o", "json"}, both...)...)
	expect.Equal(t, "exit code", o.code, cli.ExitOK)
	expect.Equal(t, "standard output is JSON", json.Valid([]byte(o.stdout)), true)
	wantText(t, o.stdout, "InvoicePaid")
	wantText(t, o.stderr, `outbox: --database-url takes one value, but got 2: only the last one applies, database "`+lastName+`" at `)

	o = execute(t, "", nil, append([]string{"run", "--once", "--sink", "stdout"}, both...)...)
	expect.Equal(t, "exit code", o.code, cli.ExitOK)
	wantText(t, o.stdout, "InvoicePaid")
	warnings := repeatWarnings(t, o.stderr)
	expect.MustEqual(t, "warnings", len(warnings), 1)
	expect.Equal(t, "flag", warnings[0].Flag, "--database-url")
	wantText(t, warnings[0].InUse, lastName)
	expect.Equal(t, "the log names the dropped database", strings.Contains(o.stderr, firstName), false)

	variables := []string{"DATABASE_URL=" + first.URL, "OUTBOX_DATABASE_URL=" + first.URL}
	execute(t, "", variables, "events", "list", "--database-url", last.URL).succeeds(t)
}

func TestRepeatedFlagsOfAWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	folder := t.TempDir()
	for _, name := range []string{"a", "b"} {
		expect.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(testSecret), 0o600))
	}
	host := echoingServer(t)
	for flags, want := range map[string][]string{
		"--group a --group b":           {"--group"},
		"--group= --group b":            {"--group"},
		"--group a --group b --group a": {"--group"},
		"--group b":                     nil, // It overrides a variable.
		"--archive-at 03:00 --retention 24h --retention 1d":     nil,
		"--webhook-token-file DIR/a --webhook-token-file DIR/b": {"--webhook-token-file"},
		"--sink-token-file x=DIR/a --sink-token-file x=DIR/b":   {"--sink-token-file"},
		"--sink-token-file x=DIR/a --sink-token-file x=DIR/a":   nil,
		"--sink-token-file x=DIR/a --sink-token-file y=DIR/b":   nil,
	} {
		args := []string{"run", "--dry-run", "--sink", "x=http://" + host, "--sink", "y=http://" + host}
		o := outboxOn(t, db, append(args, strings.Fields(strings.ReplaceAll(flags, "DIR", folder))...)...)
		expect.Equal(t, flags+": exit code", o.code, cli.ExitOK, o.stderr)
		var got []string
		for _, warning := range repeatWarnings(t, o.stderr) {
			got = append(got, warning.Flag)
		}
		expect.List(t, flags+": warnings", got, want)
	}
}

// repeatWarning is a line flag_repeated.
type repeatWarning struct {
	Level, Message, Flag string
	InUse                string `json:"in_use"`
}

// repeatWarnings returns the warnings about repeated flags. It fails unless all of log is JSON.
func repeatWarnings(t *testing.T, log string) (warnings []repeatWarning) {
	t.Helper()
	for text := range strings.Lines(log) {
		var line repeatWarning
		expect.NoError(t, json.Unmarshal([]byte(text), &line))
		if line.Level == "warn" && strings.HasPrefix(line.Message, "flag_repeated") {
			warnings = append(warnings, line)
		}
	}
	return warnings
}
