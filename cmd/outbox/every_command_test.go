package main

import (
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// repeatableFlags lists the flags that keep every value, or one for each sink.
var repeatableFlags = []string{
	"run --sink", "run --sink-types", "run --sink-former-name", "run --sink-former-subscriber",
	"run --sink-unrelated-subscriber", "run --sink-secret", "run --sink-secret-file", "run --sink-header",
	"run --sink-token-file", "run --sink-rate", "run --sink-concurrency", "run --sink-retry-delays",
	"run --sink-max-attempts", "run --sink-aggregate-key", "run --sink-format",
	"run --webhook-header", "run --webhook-secret", "run --webhook-secret-file", "receive --secret-file",
	"events list --data", "dead list --data", "group forget-standby --type", "publish --attribute",
}

// askingCommands holds the commands that delete unfinished work, or repeat effects in bulk. With
// these arguments, each does so in the database of [unfinishedWork].
var askingCommands = map[string]string{
	"dead discard":         "--all",
	"dead retry":           "--all",
	"erase":                "--aggregate order/1",
	"events discard":       "--all",
	"events pass":          "--state unpublished",
	"events resend":        "--all",
	"events retry":         "--all",
	"group forget":         "shop",
	"group forget-standby": "shop",
	"group rename":         "shop store",
	"migrate down":         "",
	"scheduled cancel":     "remind",
	"subscriber forget":    "shop/mail",
	"subscriber rename":    "shop/mail shop/post",
	"subscriber replay":    "shop/mail --since 1d",
}

// otherCommandsByReason lists the commands that have no --yes.
var otherCommandsByReason = map[string][]string{
	"it changes nothing": {
		"audit sql", "catalogue", "dead list", "dead show", "doctor", "events list", "events show", "group list",
		"migrate roles", "migrate sql", "migrate status", "scheduled list", "sinks", "status", "subscriber list",
		"tail", "version",
	},
	"it neither deletes unfinished work nor repeats effects": {
		"archive", "audit backfill", "audit create", "bench", "demo", "migrate notify", "migrate up", "pause",
		"protect", "publish", "receive", "resume", "run",
	},
	"its pages ask":                  {"console"},
	"it needs --confirm with a name": {"reset-copy"},
}

// Each command asks before it deletes unfinished work or repeats effects in bulk, and none drops
// the value of a flag.
func TestEveryCommandAndFlag(t *testing.T) {
	t.Parallel()
	others := slices.Concat(slices.Collect(maps.Values(otherCommandsByReason))...)
	var seen []string
	everyCommand(t, func(cmd *cobra.Command) {
		command := cli.CommandName(cmd)
		seen = append(seen, command)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			seen = append(seen, command+" --"+f.Name)
			checkRepeats(t, command, f.Name)
		})
		switch args, asks := askingCommands[command]; {
		case asks:
			t.Run(command, func(t *testing.T) {
				t.Parallel()
				checkAsks(t, strings.Fields(command+" "+args))
			})
		case cmd.Flag("yes") != nil:
			t.Errorf("%s has --yes: add it to askingCommands", command)
		case !cmd.HasSubCommands() && !slices.Contains(others, command):
			t.Errorf("add %s to askingCommands, or to otherCommandsByReason", command)
		}
	})
	for _, name := range slices.Concat(repeatableFlags, others, slices.Collect(maps.Keys(askingCommands))) {
		expect.Equal(t, name+" exists", slices.Contains(seen, name), true)
	}
}

// unfinishedWork returns a database with a delivered event, a dead letter, a backlog, an event that
// waits for a dropped type, and a scheduled one.
func unfinishedWork(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	do := func(line string) {
		t.Helper()
		o := outboxOn(t, db, strings.Fields(line)...)
		expect.MustEqual(t, line+": exit code", o.code, cli.ExitOK, o.stderr)
	}
	const shop = "run --once --group shop --sink mail=discard --sink post=discard --sink-types post=Paid --sink-types "
	do("run --once --group store --sink mail=discard")
	do(shop + "mail=Paid,Refund")
	execSQL(t, db, "SELECT events.publish('order', 1, 'Paid')")
	do(shop + "mail=Paid")
	execSQL(t, db, `SELECT events.publish('order', 1, t) FROM unnest('{Paid,Paid,Refund}'::text[]) t;
		SELECT events.schedule('remind', '2999-01-01Z', 'order', 1, 'Remind')`)
	do("events pass 2 --subscriber shop/mail --yes")
	execSQL(t, db, "DELETE FROM events.outbox_stopped") // It is an ordinary dead letter now.
	execSQL(t, db, "UPDATE events.outbox_owed SET stopped_type = NULL")
	return db
}

// allRows returns the content of every table of schema events.
const allRows = `SELECT string_agg(
		query_to_xml(format('SELECT r::text FROM events.%I r ORDER BY 1', tablename), true, false, '')::text, '' ORDER BY tablename)
	FROM pg_tables WHERE schemaname = 'events'`

func checkAsks(t *testing.T, args []string) {
	t.Helper()
	db := unfinishedWork(t)
	before := query[string](t, db, allRows)
	changed := func(db *pgtest.DB, before string) bool { return query[string](t, db, allRows) != before }

	// An answer in a pipe is no confirmation.
	o := execute(t, "y\n", []string{"DATABASE_URL=" + db.URL}, args...)
	expect.Equal(t, "it fails without a terminal", o.code != cli.ExitOK, true)
	wantText(t, o.stderr, "--yes", "nothing was changed")
	expect.Equal(t, "changed without a terminal", changed(db, before), false)

	for _, answer := range []string{"n", "y"} {
		term := startOnTerminal(t, db, 200, nil, args...)
		_, err := io.WriteString(term.keyboard, answer+"\n")
		expect.NoError(t, err)
		expect.Equal(t, "exit code after "+answer, term.ends(t), cli.ExitOK, term.stdout.String())
		wantText(t, term.stdout.String(), "[y/N]")
		expect.Equal(t, "changed after "+answer, changed(db, before), answer == "y")
	}

	db = unfinishedWork(t)
	before = query[string](t, db, allRows)
	o = outboxOn(t, db, append(args, "--yes")...)
	expect.Equal(t, "exit code with --yes", o.code, cli.ExitOK, o.stderr)
	expect.Equal(t, "changed with --yes", changed(db, before), true)
}

// overridableFlags lists the settings whose last value wins.
var overridableFlags = strings.Fields(`help output connect-timeout pooled single once audit begin-now ordering
	concurrency handler-timeout max-attempts next-run-within shutdown-grace retention webhook-format log-level
	log-format console-actions console-payloads batch-size max-batch-size max-batch-bytes poll-interval
	degraded-poll-interval durable-marks max-body`)

func checkRepeats(t *testing.T, command, flag string) {
	t.Helper()
	name := command + " --" + flag
	const a = testSecret + "1"
	const b = testSecret + "2"
	expect.Equal(t, name+" with one value twice", parseOnly(t, command, flag, a, a), outcome{})
	for _, values := range [][]string{{a, b}, {a, b, a}, {"", a}} {
		want := outcome{
			code:   cli.ExitUsage,
			stderr: "outbox: --" + flag + " takes one value, but got 2: keep one, or run the command once for each\n",
		}
		if slices.Contains(repeatableFlags, name) || slices.Contains(overridableFlags, flag) {
			want = outcome{}
		}
		expect.Equal(t, name+" with two values", parseOnly(t, command, flag, values...), want)
	}
}

// anyValue stands in for a flag's value, and accepts any text.
type anyValue struct{ pflag.Value }

func (anyValue) Set(string) error { return nil }

// parseOnly gives a command the values of one flag. The command does not run.
func parseOnly(t *testing.T, command, flag string, values ...string) outcome {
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
	cmd.Flag(flag).Value = anyValue{cmd.Flag(flag).Value}
	code := app.Execute(t.Context(), root)
	return outcome{code: code, stderr: stderr.String()}
}

func TestRepeatsInEverySpelling(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"tail -n 1 --lines 2", "tail -n1 -n2", "dead retry --all --dry-run --dry-run=false",
		"dead retry --all -y --yes=no", "--database-url=host=a status --database-url postgres://ann:sesame@b/c",
	} {
		execute(t, "", nil, strings.Fields(line)...).fails(t, cli.ExitUsage, "takes one value")
	}
}

func TestLastValueOfASettingWins(t *testing.T) {
	t.Parallel()
	o := outboxOn(t, pgtest.Database(t), "events", "list", "-o", "wide", "--output", "json").succeeds(t)
	expect.Equal(t, "the output is JSON", json.Valid([]byte(o.stdout)), true, o.stdout)
}
