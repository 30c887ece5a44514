package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/help"
	"github.com/outbox/outbox/cmd/outbox/internal/run"
	"github.com/outbox/outbox/internal/lib/words"
)

// helpText returns the help of a command at a given width.
func helpText(cmd *cobra.Command, width int) string {
	if cmd.CommandPath() == "outbox run" {
		return help.Text(cmd, run.FlagTopics, width)
	}
	return help.Text(cmd, help.DefaultTopics, width)
}

func TestHelpBeginsWithASummary(t *testing.T) {
	t.Parallel()
	everyCommand(t, func(cmd *cobra.Command) {
		summary, _, _ := strings.Cut(helpText(cmd, 80), "\n\n")
		verb, _, _ := strings.Cut(summary, " ")
		if slices.Contains([]string{"", "A", "An", "The", "If"}, verb) {
			t.Errorf("%s does not begin with what it does:\n%s", cmd.CommandPath(), summary)
		}
		if !strings.HasSuffix(summary, ".") || strings.Count(summary, "\n") >= 4 {
			t.Errorf("%s: want whole sentences on at most four lines:\n%s", cmd.CommandPath(), summary)
		}
	})
}

func TestHelpIsComplete(t *testing.T) {
	t.Parallel()
	everyCommand(t, func(cmd *cobra.Command) {
		text := words.SingleSpaced(helpText(cmd, help.MaxWidth))
		for paragraph := range strings.SplitSeq(cmd.Long, "\n\n") {
			if !strings.Contains(text, words.SingleSpaced(paragraph)) {
				t.Errorf("%s leaves out %q", cmd.CommandPath(), paragraph)
			}
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			value, usage := pflag.UnquoteUsage(f)
			n := strings.Count(text, words.SingleSpaced("--"+f.Name+" "+value+" "+usage))
			if n != 1 {
				t.Errorf("%s lists --%s %d times", cmd.CommandPath(), f.Name, n)
			}
		})
	})
}

func TestHelpOfRunHasTopics(t *testing.T) {
	t.Parallel()
	cmd := run.NewCommand(&cli.App{})
	printed := execute(t, "", nil, "run", "--help").stdout
	for _, topic := range run.FlagTopics {
		if !strings.Contains(printed, "\n"+topic.Title+":\n") {
			t.Errorf("want the heading %q in the help:\n%s", topic.Title, printed)
		}
		for _, name := range topic.Flags {
			if cmd.Flag(name) == nil {
				t.Errorf("the topic %q lists --%s, want only flags that exist", topic.Title, name)
			}
		}
	}

	topics := help.GroupFlags(cmd, run.FlagTopics)
	for i, topic := range topics {
		for _, f := range topic.Flags {
			if topic.Title == help.NoTopic {
				t.Errorf("--%s has no topic: add it to internal/run/topics.go", f.Name)
			}
			if slices.Contains([]string{"group", "sink", "database-url"}, f.Name) && i > 0 {
				t.Errorf("every worker needs --%s, but it is not in the first topic", f.Name)
			}
		}
	}
}
