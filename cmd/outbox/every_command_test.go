package main

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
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

// No command drops the value of a flag.
func TestEveryCommandAndFlag(t *testing.T) {
	t.Parallel()
	var seen []string
	everyCommand(t, func(cmd *cobra.Command) {
		command := cli.CommandName(cmd)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			seen = append(seen, command+" --"+f.Name)
			checkRepeats(t, command, f.Name)
		})
	})
	for _, name := range repeatableFlags {
		expect.Equal(t, name+" exists", slices.Contains(seen, name), true)
	}
}

func checkRepeats(t *testing.T, command, flag string) {
	t.Helper()
	name := command + " --" + flag
	const a, b = testSecret + "1", testSecret + "2"
	expect.Equal(t, name+" with one value twice", parseOnly(t, command, flag, a, a), outcome{})
	for _, values := range [][]string{{a, b}, {a, b, a}, {"", a}} {
		want := outcome{
			code:   cli.ExitUsage,
			stderr: "outbox: --" + flag + " takes one value, but got 2: keep one, or run the command once for each\n",
		}
		if slices.Contains(repeatableFlags, name) {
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
		"status -o json --output text", "status -ojson -otext", "dead retry --all --dry-run --dry-run=false",
		"dead retry --all -y --yes=no", "--database-url=host=a status --database-url postgres://ann:sesame@b/c",
	} {
		execute(t, "", nil, strings.Fields(line)...).fails(t, cli.ExitUsage, "takes one value")
	}
}
