package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/help"
	"github.com/outbox/outbox/cmd/outbox/internal/run"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/migrations"
)

// nowhere is a connection URL without a server. Usage errors must be reported before connecting.
const nowhere = "DATABASE_URL=postgres://ali:sesame@127.0.0.1:1/cave"

func TestWrongCommandLine(t *testing.T) {
	t.Parallel()
	empty := filepath.Join(t.TempDir(), "empty")
	token := filepath.Join(t.TempDir(), "token")
	if err := errors.Join(os.WriteFile(empty, []byte(" \n"), 0o600), os.WriteFile(token, []byte("sesame\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name    string
		line    string // ␣ is a space within an argument
		environ []string
		want    string
	}{
		{"unknown command", "rnu", nil, `unknown command "rnu", did you mean run?`},
		{"command without its group", "discard --all", nil, `unknown command "discard", did you mean events discard?`},
		{"unknown command with flags", "rnu --sink stdout", nil, `unknown command "rnu"`},
		{"address for a command", "postgres://ali:sesame@cave/db", nil, "unknown command (not shown)"},
		{"unknown subcommand", "migrate pu --all", nil, `unknown command "pu", did you mean up?: see ` + "`outbox migrate --help`"},
		{"no subcommand", "migrate", nil, "migrate needs one of the commands down, notify, roles, sql, status, up"},
		{"help on what is unknown", "help rnu", nil, `unknown command "rnu"`},
		{"completion of what is unknown", "completion csh", nil, `unknown command "csh"`},
		{"argument", "status now", nil, `status takes flags only, and got the argument "now"`},
		{"address for an argument", "status postgres://ali:sesame@cave/db", nil, "got the argument (not shown)"},
		{"unknown flag", "run --snik stdout", nil, "unknown flag --snik: see `outbox run --help`"},
		{"the worker's flag for the retention", "archive --retention 7d", nil, "unknown flag --retention: did you mean --older-than?"},
		{"the worker's flag for the audit", "archive --audit=true", nil, "unknown flag --audit: did you mean --require-audit?"},
		{"unknown flag with a value", "run --databse-url=postgres://ali:sesame@cave/db", nil, "unknown flag --databse-url"},
		{"one dash", "run -database-url=postgres://ali:sesame@cave/db", nil, "long flags begin with two dashes"},
		{"malformed flag", "run --=postgres://ali:sesame@cave/db", nil, "a flag is malformed"},
		{"flag without its value", "run --sink", nil, "--sink needs a value"},
		{"flag that is not a bool", "migrate down --all=sure", nil, `--all: "sure" is not true or false`},
		{"flag that is not an id", "dead list --after x", nil, `--after: "x" is not the id of an event, which is a whole number`},
		{"address for an id", "events list --after postgres://ali:sesame@cave/db", nil, "--after: (not shown) is not the id of an event"},

		{"address for a group", "run --sink stdout --group postgres://ali:sesame@cave/db", nil, "--group: invalid group name: it looks like a URL or connection string"},
		{"no sink", "run", nil, "run needs --sink: stdout, discard, an"},
		{"unknown sink", "run --sink kafka", nil, `--sink: unknown sink "kafka"`},
		{"address for a sink", "run --sink postgres://ali:sesame@cave/db", nil, "unknown sink"},
		{"sink without a host", "run --sink http:///events", nil, "--sink: webhook sink: the URL has no host"},
		{"header without a colon", "run --sink http://h/ --webhook-header sesame", nil, "--webhook-header: a header must look like 'X-Api-Key: …'"},
		{"empty header", "run --sink http://h/ --webhook-header=", nil, "--webhook-header: a header must look like"},
		{"header that is the sink's", "run --sink http://h/ --webhook-header content-type:sesame", nil, "--webhook-header: Content-Type is set by the sink itself"},
		{"header without a value", "run --sink http://h/ --webhook-header X-Api-Key:", nil, "--webhook-header: X-Api-Key has no value"},
		{"header with a file that is not there", "run --sink http://h/ --webhook-header X-Api-Key:␣@sesame", nil, "--webhook-header: the file after the @: no such file"},
		{"header with an empty file", "run --sink http://h/ --webhook-header X-Api-Key:@" + empty, nil, "--webhook-header: X-Api-Key has no value"},
		{"header for another sink", "run --sink discard --webhook-header X-Api-Key:sesame", nil, "--webhook-header is only for an http:// or https:// sink"},
		{"headers in a variable", "run --sink http://h/", []string{"OUTBOX_WEBHOOK_HEADER=X-Api-Key: sesame\nce-id: sesame"}, "OUTBOX_WEBHOOK_HEADER: Ce-Id is set by the sink itself"},
		{"token file that is not there", "run --sink http://h/ --webhook-token-file /nonexistent/token", nil, "--webhook-token-file: no such file"},
		{"empty token file", "run --sink http://h/ --webhook-token-file " + empty, nil, "--webhook-token-file: " + empty + " must hold one token"},
		{"token file for another sink", "run --sink discard --webhook-token-file " + token, nil, "--webhook-token-file is only for"},
		{
			"token beside a user", "run --sink http://ali:sesame@h/ --webhook-token-file " + token, nil,
			"--sink: webhook sink: the URL has a user, and there is a token: a request can have only one of them",
		},
		{"unknown format of webhooks", "run --sink http://h/ --webhook-format json", nil, `--webhook-format: "json" is not one of binary, structured`},
		{"format of webhooks for another sink", "run --sink discard --webhook-format structured", nil, "--webhook-format is only for an http:// or https:// sink"},
		{"malformed secret", "run --sink http://h/ --webhook-secret sesame", nil, `must be "whsec_"`},
		{"empty secret", "run --sink http://h/ --webhook-secret=", nil, "--webhook-secret is empty"},
		{"secret file that is not there", "run --sink http://h/ --webhook-secret-file /nonexistent/secret", nil, "--webhook-secret-file: open /nonexistent/secret"},
		{"empty secret file", "run --sink http://h/ --webhook-secret-file " + empty, nil, "holds no secret"},
		{
			"secret for another sink", "run --sink stdout --webhook-secret whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", nil,
			"--webhook-secret is only for an http:// or https:// sink, and --sink is stdout",
		},
		{"malformed secret for another sink", "run --sink discard --webhook-secret sesame", nil, "--webhook-secret is only for an http:// or https:// sink"},
		{"secret file for another sink", "run --sink discard --webhook-secret-file " + empty, nil, "--webhook-secret-file is only for"},
		{"status that cannot be permanent", "run --sink http://h/ --webhook-permanent 410,401", nil, "--webhook-permanent: status 401 cannot be permanent: only 4xx can"},
		{"status that is none", "run --sink http://h/ --webhook-permanent gone", nil, `--webhook-permanent: "gone" is not a list of HTTP statuses, such as 410,422`},
		{"statuses for another sink", "run --sink stdout --webhook-permanent none", nil, "--webhook-permanent is only for an http:// or https:// sink, and --sink is stdout"},
		{"source for a sink that shows none", "run --sink discard --source /billing", nil, "--source is only for a sink that sends it, and --sink is discard"},
		{"malformed source", "run --sink stdout --source a␣b", nil, "--source: source is not a URI"},

		{"zero", "run --sink stdout --batch-size 0", nil, `--batch-size: "0" is not a whole number between 1 and`},
		{"negative", "run --sink stdout --concurrency -3", nil, `--concurrency: "-3" is not`},
		{"not a number", "run --sink stdout --batch-size many", nil, `--batch-size: "many" is not`},
		{"too large a number", "run --sink stdout --max-attempts 99999999999", nil, `--max-attempts: "99999999999" is not`},
		{"number for a duration", "run --sink stdout --poll-interval 5", nil, `--poll-interval: "5" is not a duration greater than zero, such as`},
		{"no duration", "run --sink stdout --shutdown-grace 0s", nil, `--shutdown-grace: "0s" is not`},
		{"too large a size", "run --sink stdout --max-batch-bytes 2GiB", nil, `--max-batch-bytes: "2GiB" is not a size`},
		{"unknown unit", "run --sink stdout --max-batch-bytes 4Mbit", nil, `--max-batch-bytes: "4Mbit" is not a size`},
		{"unknown log level", "run --sink stdout --log-level verbose", nil, `--log-level: "verbose" is not one of trace, debug, info, warn, error`},
		{"unknown log format", "run --sink stdout --log-format xml", nil, `--log-format: "xml" is not one of auto, json, console`},
		{"unknown ordering", "run --sink stdout --ordering total", nil, `--ordering: "total" is not one of per-aggregate, none`},
		{"unknown output", "status -o yaml", nil, `--output: "yaml" is not one of text, wide, json`},
		{"batch sizes the wrong way round", "run --sink stdout --batch-size 100 --max-batch-size 10", nil, "--batch-size 100 is more than --max-batch-size 10"},
		{"poll intervals the wrong way round", "run --sink stdout --degraded-poll-interval 2s", nil, "--degraded-poll-interval 2s is longer than --poll-interval 1s"},

		{"variable that is not a number", "run --sink stdout", []string{"OUTBOX_CONCURRENCY=many"}, `OUTBOX_CONCURRENCY: "many" is not a whole number`},
		{"variable that is no level", "run --sink stdout", []string{"OUTBOX_LOG_LEVEL=loud"}, `OUTBOX_LOG_LEVEL: "loud" is not one of`},
		{"two variables", "run", []string{"OUTBOX_CONCURRENCY=x", "OUTBOX_ORDERING=y"}, `OUTBOX_ORDERING: "y"`},
		{"variable that is no sink", "run", []string{"OUTBOX_SINK=kafka"}, `OUTBOX_SINK: unknown sink "kafka"`},
		{"variable against a flag", "run --sink stdout --batch-size 9", []string{"OUTBOX_MAX_BATCH_SIZE=8"}, "--batch-size 9 is more than OUTBOX_MAX_BATCH_SIZE 8"},

		{"empty address", "status --database-url=", nil, "--database-url is empty"},
		{"address of another kind", "status --database-url mysql://ali:sesame@cave/db", nil, "--database-url: not a database address, which is postgres://user:password@host:5432/database"},
		{"malformed address", "status --database-url postgres://ali:ses@me@[cave/db", nil, "--database-url: not a database address"},
		{"password that is not quoted", "status --database-url host=cave␣password=open␣sesame␣dbname=db", nil, "--database-url: not a database address"},
		{"password with a slash", "status --database-url postgres://ali:open/sesame@cave/db", nil, "--database-url: the URL has an @ after a slash: in a password, write / as %2F"},
		{"address with a wrong setting", "status --database-url postgres://ali:sesame@cave/db?sslmode=maybe", nil, "--database-url: failed to configure TLS (sslmode is invalid)"},
		{"malformed address in OUTBOX_DATABASE_URL", "status", []string{"OUTBOX_DATABASE_URL=ali:sesame@cave"}, "OUTBOX_DATABASE_URL: not a database address"},
		{"malformed address in DATABASE_URL", "status", []string{"DATABASE_URL=ali:sesame@cave"}, "DATABASE_URL: not a database address"},
		{"admin address without a port", "run --sink stdout --admin-addr localhost", nil, `--admin-addr: "localhost" is not an address, such as :9090`},
		{"admin address with a port that is none", "run --sink stdout --admin-addr localhost:http2000", nil, `--admin-addr: "localhost:http2000" is not an address`},
		{"malformed listen address", "run --sink stdout --listen-url ali:sesame@cave", nil, "--listen-url: not a database address"},
		{"no address", "status", []string{"DATABASE_URL="}, "no database given: set --database-url, DATABASE_URL, or PGHOST"},
		{"a password alone", "status", []string{"DATABASE_URL=", "PGPASSWORD=sesame"}, "no database given"},

		{"event without most of it", "publish --data 1", nil, "--aggregate-type is missing; --aggregate-id is missing; --type is missing"},
		{"event without data", "publish --aggregate-type a --type E --aggregate-id " + invoice, nil, "--data is missing"},
		{"version zero", "publish --version 0", nil, `--version: "0" is not a whole number`},
		{"step from nowhere", "migrate sql --from x", nil, `--from: "x" is not a whole number`},
		{"step from a newer version", "migrate sql --from 1000", nil, fmt.Sprintf("there is no step from version 1000 to %d", migrations.Latest)},
		{"step to a newer version", "migrate sql --to 1000", nil, fmt.Sprintf("there is no step from version 0 to 1000: this build knows versions up to %d", migrations.Latest)},
		{"step from the newest version", fmt.Sprintf("migrate sql --from %d", migrations.Latest), nil, fmt.Sprintf("there is no step from version %d to %[1]d", migrations.Latest)},
		{"deletion that is not confirmed", "migrate down --all", nil, "confirm with --yes"},
		{"deletion confirmed by a variable", "migrate down --all", []string{"OUTBOX_YES=true"}, "OUTBOX_YES is set, but --yes works only as a flag"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			args := strings.Fields(tt.line)
			for i := range args {
				args[i] = strings.ReplaceAll(args[i], "␣", " ")
			}
			execute(t, "", append([]string{nowhere}, tt.environ...), args...).fails(t, cli.ExitUsage, tt.want)
		})
	}
}

func TestSeveralMistakes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, line string
		environ    []string
		want       []string
	}{
		{
			"values of flags", "run --batch-size 0 --poll-interval 5 --sink stdout --log-level=loud --concurrency 7", nil,
			[]string{`--batch-size: "0" is not`, `; --poll-interval: "5" is not`, `; --log-level: "loud" is not`},
		},
		{
			"a value and a flag that does not exist", "run --batch-size 0 --snik stdout --concurrency 0", nil,
			[]string{`--batch-size: "0" is not`, "; unknown flag --snik"},
		},
		{
			"what does not go together, and the rest of run",
			"run --batch-size 100 --max-batch-size 10 --degraded-poll-interval 2s --listen-url ali:sesame@cave --source a\tb --webhook-secret=",
			[]string{"DATABASE_URL=ali:sesame@cave"},
			[]string{
				"DATABASE_URL: not a database address", "--batch-size 100 is more than", "--degraded-poll-interval 2s is longer than",
				"--listen-url: not a database address", "--source: source is not a URI", "--webhook-secret is empty", "run needs --sink",
			},
		},
		{
			"a sink that is not one, and no address", "run --sink kafka --webhook-secret-file /nonexistent/secret",
			[]string{"DATABASE_URL="},
			[]string{"no database given", `unknown sink "kafka"`, "open /nonexistent/secret"},
		},
		{
			"of an event", "publish --aggregate-id 7 --data 1",
			[]string{"DATABASE_URL=ali:sesame@cave"},
			[]string{"DATABASE_URL: not a database address", "--aggregate-type is missing; --type is missing"},
		},
	} {
		t.Run("are reported at once: "+tt.name, func(t *testing.T) {
			t.Parallel()
			execute(t, "", append([]string{nowhere}, tt.environ...), strings.Split(tt.line, " ")...).fails(t, cli.ExitUsage, tt.want...)
		})
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()

	t.Run("without arguments it is shown", func(t *testing.T) {
		t.Parallel()
		o := execute(t, "", nil).succeeds(t)
		if !strings.Contains(o.stdout, "outbox run --group relay --sink https://") || !strings.Contains(o.stdout, "OUTBOX_CONNECT_TIMEOUT") {
			t.Errorf("no example, or nothing about variables: %s", o.stdout)
		}
	})
	t.Run("every command has examples", func(t *testing.T) {
		t.Parallel()
		everyCommand(t, func(cmd *cobra.Command) {
			if cmd.Example == "" || cmd.Short == "" {
				t.Errorf("%s has no example, or no description", cmd.CommandPath())
			}
			o := execute(t, "", nil, append(strings.Fields(cmd.CommandPath())[1:], "--help")...).succeeds(t)
			_, afterSummary, _ := strings.Cut(o.stdout, "\n\n")
			if !strings.HasPrefix(afterSummary, help.FormatExamples(cmd.Example, help.MaxWidth)) {
				t.Errorf("the examples of %s do not follow its first paragraph", cmd.CommandPath())
			}
		})
	})
	t.Run("it fits a screen", func(t *testing.T) {
		t.Parallel()
		const (
			width  = 80
			height = 52
		)
		everyCommand(t, func(cmd *cobra.Command) {
			text := helpText(cmd, width)
			joined := func(s string) string { return words.SingleSpaced(strings.ReplaceAll(s, "\\\n", "")) }
			_, afterSummary, _ := strings.Cut(text, "\n\n")
			if !strings.HasPrefix(joined(afterSummary), joined(cmd.Example)) {
				t.Errorf("the words of the examples have changed: %s", text)
			}
			if n := strings.Count(text, "\n"); n > height && cmd.Name() != "run" {
				t.Errorf("%s has %d lines", cmd.CommandPath(), n)
			}
			for line := range strings.Lines(text) {
				line = strings.TrimSuffix(line, "\n")
				if screen.Width(line) > width {
					t.Errorf("%s: %q", cmd.CommandPath(), line)
				}
			}
		})
	})
	t.Run("a flag names its value in one word, and a switch has none", func(t *testing.T) {
		t.Parallel()
		everyCommand(t, func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				value, _ := pflag.UnquoteUsage(f) // the text in backquotes
				if strings.ContainsAny(value, " ") || (f.Value.Type() == "bool") != (value == "") {
					t.Errorf("%s --%s %s", cmd.CommandPath(), f.Name, value)
				}
			})
		})
	})
	t.Run("values are this program's own types, whose errors are for people", func(t *testing.T) {
		t.Parallel()
		everyCommand(t, func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				switch kind := reflect.TypeOf(f.Value).String(); kind {
				// The string types accept any text. For bool, see cli.FlagValueError.
				case "*pflag.stringValue", "*pflag.stringArrayValue", "*pflag.boolValue":
				default:
					if strings.HasPrefix(kind, "*pflag.") {
						t.Errorf("%s --%s is a %s", cmd.CommandPath(), f.Name, kind)
					}
				}
			})
		})
	})
	t.Run("no flag shows an address that was meant for another", func(t *testing.T) {
		t.Parallel()
		everyCommand(t, func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				for _, value := range []string{"postgres://ali:sesame@cave/db", "user=ali password=sesame", "whsec_sesame"} {
					err := cmd.Flags().Set(f.Name, value)
					if err != nil {
						err = cli.FlagValueError(errors.Unwrap(err))
					}
					if err != nil && strings.Contains(err.Error(), "sesame") {
						t.Errorf("%s --%s: %v", cmd.CommandPath(), f.Name, err)
					}
				}
			})
		})
	})
	t.Run("help on a command is its --help", func(t *testing.T) {
		t.Parallel()
		long := execute(t, "", nil, "migrate", "up", "--help").succeeds(t)
		if o := execute(t, "", nil, "help", "migrate", "up").succeeds(t); o.stdout != long.stdout {
			t.Errorf("%q\nis not\n%q", o.stdout, long.stdout)
		}
	})
	t.Run("completion knows the words of a flag", func(t *testing.T) {
		t.Parallel()
		o := execute(t, "", nil, "__complete", "run", "--log-level", "")
		if o.code != cli.ExitOK || !strings.Contains(o.stdout, "\nwarn\n") {
			t.Errorf("exit code %d, %q", o.code, o.stdout)
		}
		if o := execute(t, "", nil, "completion", "bash").succeeds(t); !strings.Contains(o.stdout, "__start_outbox") {
			t.Error("no script for bash")
		}
	})
}

func everyCommand(t *testing.T, do func(*cobra.Command)) {
	t.Helper()
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Name() == "completion" || cmd.Name() == "help" {
			return
		}
		do(cmd)
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	walk(newRootCommand(&cli.App{}))
}

func TestVersion(t *testing.T) {
	t.Parallel()
	o := execute(t, "", nil, "version").succeeds(t)
	if !strings.HasPrefix(o.stdout, "outbox "+release.Version+"\ngo     go1.") || !strings.Contains(o.stdout, fmt.Sprintf("\nschema %d\n", migrations.Latest)) {
		t.Errorf("%q", o.stdout)
	}
	if o := execute(t, "", nil, "--version").succeeds(t); o.stdout != "outbox "+release.Version+"\n" {
		t.Errorf("%q", o.stdout)
	}
}

func TestEnvironment(t *testing.T) {
	t.Parallel()
	read := func(t *testing.T, environment map[string]string, args ...string) (*pflag.FlagSet, *cli.App) {
		t.Helper()
		app := &cli.App{Env: environment}
		cmd := run.NewCommand(app)
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		if err := app.ReadEnvironment(cmd); err != nil {
			t.Fatal(err)
		}
		return cmd.Flags(), app
	}
	t.Run("a flag wins over its variable", func(t *testing.T) {
		t.Parallel()
		flags, a := read(t, map[string]string{"OUTBOX_CONCURRENCY": "5"}, "--concurrency", "6")
		if got := flags.Lookup("concurrency").Value.String(); got != "6" || a.FlagSource("concurrency") != "--concurrency" {
			t.Errorf("%s by %s", got, a.FlagSource("concurrency"))
		}
	})
	t.Run("an empty variable is none", func(t *testing.T) {
		t.Parallel()
		flags, _ := read(t, map[string]string{"OUTBOX_CONCURRENCY": "", "OUTBOX_LOG_LEVEL": ""})
		if flags.Lookup("concurrency").Changed || flags.Lookup("log-level").Value.String() != "info" {
			t.Error("an empty variable was taken for a value")
		}
	})
	t.Run("only what belongs to one call has no variable", func(t *testing.T) {
		t.Parallel()
		var excluded []string
		listFlags := []string{"after", "correlation-id", "data", "limit", "newest", "watch"}
		actFlags := []string{"all", "dry-run", "yes"}
		everyCommand(t, func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				if _, found := f.Annotations[cli.FlagOnlyAnnotation]; found {
					excluded = append(excluded, cli.CommandName(cmd)+" --"+f.Name)
				}
			})
		})
		want := []string{
			"bench --for", "bench --html", "catalogue --check", "demo --console", "demo --database-url", "demo --for", "migrate down --all", "migrate down --yes", "migrate sql --dir", "migrate sql --format", "migrate sql --from", "migrate sql --to",
			"publish --aggregate-id", "publish --aggregate-type", "publish --attribute", "publish --causation-id", "publish --correlation-id",
			"publish --data", "publish --lock-aggregate", "publish --type", "publish --version", "events list --state", "events retry --state", "status --watch", "tail --aggregate", "tail --error-contains", "tail --failed", "tail --follow", "tail --lines", "tail --state", "tail --type", "archive --dry-run", "archive --older-than", "archive --to", "archive --require-audit", "audit backfill --dry-run",
			"scheduled list --key-prefix", "scheduled list --limit", "scheduled list --overdue", "scheduled list --watch",
			"erase --aggregate", "erase --dry-run", "erase --yes",
			"group forget --yes", "group forget-standby --yes", "group rename --yes", "subscriber rename --yes", "scheduled cancel --yes",
			"group forget-standby --subscriber", "group forget-standby --type",
			"group list --watch", "protect --off", "reset-copy --confirm", "reset-copy --database-url",
			"run --dry-run", "subscriber forget --yes", "subscriber replay --dry-run", "subscriber replay --since",
			"subscriber replay --yes", "subscriber list --watch",
		}
		for command, flags := range map[string][]string{
			"dead list": listFlags, "events list": listFlags, "events pass": append([]string{"state"}, actFlags...),
			"events retry": append([]string{"wait", "timeout", "action"}, actFlags...), "dead retry": append([]string{"wait", "timeout", "action"}, actFlags...), "events resend": append([]string{"wait", "timeout", "action"}, actFlags...),
			"dead discard": append([]string{"to", "action"}, actFlags...), "events discard": append([]string{"to", "action"}, actFlags...),
		} {
			for _, name := range append(flags, "aggregate", "type", "subscriber", "error-contains", "older-than", "newer-than") {
				want = append(want, command+" --"+name)
			}
		}
		slices.Sort(excluded)
		slices.Sort(want)
		if !slices.Equal(excluded, want) {
			t.Errorf("%q\nwant %q", excluded, want)
		}
	})
}
