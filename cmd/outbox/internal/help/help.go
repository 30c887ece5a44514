package help

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

// MaxWidth is how wide help is at most: longer lines are hard to read.
const MaxWidth = 100

// Install replaces cobra's help layout and its help command.
func Install(app *cli.App, root *cobra.Command) {
	root.SetHelpCommand(newHelpCommand())
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		width := min(cmp.Or(app.Screen().Width, MaxWidth), MaxWidth)
		fmt.Fprint(cmd.OutOrStdout(), Text(cmd, width))
	})
}

// Text returns the help of a command. Examples come first, because most people copy one.
func Text(cmd *cobra.Command, width int) string {
	var b strings.Builder
	section := func(title, text string) {
		text = strings.TrimRight(text, "\n")
		if text != "" {
			b.WriteString("\n" + title + text + "\n")
		}
	}
	if cmd.HasExample() {
		b.WriteString(FormatExamples(cmd.Example, width))
	}
	section("", reflow(cmp.Or(cmd.Long, cmd.Short), width))
	if cmd.HasAvailableSubCommands() {
		for _, g := range append([]*cobra.Group{{Title: "Commands:"}}, cmd.Groups()...) {
			section(g.Title+"\n", commandList(cmd, g.ID, width))
		}
		section("", fmt.Sprintf("`%s COMMAND --help` tells more.", cmd.CommandPath()))
	} else {
		section("Usage: ", cmd.UseLine())
	}
	var own, database []*pflag.Flag
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		switch f.Name {
		case "help":
		case "database-url", "connect-timeout":
			database = append(database, f)
		default:
			own = append(own, f)
		}
	})
	section("Flags:\n", flagList(own, width))
	section("Database:\n", flagList(database, width))
	if !cmd.HasParent() || len(database) > 0 {
		section("", "Variables set flags too: OUTBOX_CONNECT_TIMEOUT sets --connect-timeout.")
	}
	return strings.TrimLeft(b.String(), "\n")
}

// FormatExamples fits commands and their remarks to a width. A command can still be copied.
func FormatExamples(text string, width int) string {
	var b strings.Builder
	for line := range strings.SplitSeq(text, "\n") {
		switch parts := remarked.FindStringSubmatch(line); {
		case screen.Width(line) <= width:
			b.WriteString(line + "\n")
		case parts == nil:
			b.WriteString(continued(line, width))
		case len(parts[1])+screen.MinTextWidth <= width:
			b.WriteString(screen.HangingIndent(parts[1], parts[2], width))
		default:
			b.WriteString(continued(parts[1], width) + screen.HangingIndent("        ", parts[2], width))
		}
	}
	return b.String()
}

var (
	// remarked is a command, and a remark behind several spaces.
	remarked = regexp.MustCompile(`^(.*\S  +)(\S.*)$`)
	// shellWord is a word with the spaces before it, and with its flag if it is a value.
	shellWord = regexp.MustCompile(` *(--[\w-]+ )?('[^']*'|"[^"]*"|\S)+( \\$)?`)
)

// continued breaks a command between its words, with backslashes.
func continued(command string, width int) string {
	var done, line string
	for _, word := range shellWord.FindAllString(command, -1) {
		if line != "" && screen.Width(line+word+` \`) > width {
			done = done + line + " \\\n"
			line = "   "
		}
		line += word
	}
	return done + line + "\n"
}

// flagList returns what help says about some flags. A flag that is longer than most has a line of
// its own.
func flagList(flags []*pflag.Flag, width int) string {
	const longest = 32
	column := 0
	var names, texts []string
	for _, f := range flags {
		value, text := pflag.UnquoteUsage(f)
		name := "      --" + f.Name
		if f.Shorthand != "" {
			name = "  -" + f.Shorthand + ", --" + f.Name
		}
		name = strings.TrimRight(name+" "+value, " ")
		if !slices.Contains([]string{"", "false", "[]"}, f.DefValue) {
			text += " (default " + f.DefValue + ")"
		}
		if len(name) <= longest {
			column = max(column, len(name)+2)
		}
		names = append(names, name)
		texts = append(texts, text)
	}
	var b strings.Builder
	for i, name := range names {
		if len(name) > longest {
			b.WriteString(name + "\n")
			name = ""
		}
		b.WriteString(screen.HangingIndent(fmt.Sprintf("%-*s", column, name), texts[i], width))
	}
	return b.String()
}

// commandList returns the commands of a group.
func commandList(cmd *cobra.Command, group string, width int) string {
	var b strings.Builder
	longest := 0
	for _, child := range cmd.Commands() {
		longest = max(longest, len(child.Name()))
	}
	for _, child := range cmd.Commands() {
		if child.IsAvailableCommand() && child.GroupID == group && child.Name() != "help" {
			b.WriteString(screen.HangingIndent(fmt.Sprintf("  %-*s  ", longest, child.Name()), child.Short, width))
		}
	}
	return b.String()
}

// listed is a line of a list: two spaces, a name, and what it means.
var listed = regexp.MustCompile(`^(  \S.*?  +)(\S.*)$`)

// reflow breaks the lines of a text anew. Lists stay lists.
func reflow(text string, width int) string {
	var b strings.Builder
	begin := ""
	rest := ""
	flush := func() {
		if begin+rest != "" {
			b.WriteString(screen.HangingIndent(begin, rest, width))
		}
		begin = ""
		rest = ""
	}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		item := listed.FindStringSubmatch(line)
		switch {
		case strings.TrimSpace(line) == "":
			flush()
			b.WriteString("\n")
		case strings.HasPrefix(line, "\t"): // a command to copy
			flush()
			b.WriteString(line + "\n")
		case item != nil && strings.TrimSpace(item[1]) != "":
			flush()
			begin = item[1]
			rest = item[2]
		default:
			rest = strings.TrimSpace(rest + " " + strings.TrimSpace(line))
		}
	}
	flush()
	return b.String()
}

// newHelpCommand replaces cobra's own, which succeeds for a command that does not exist.
func newHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Help about any command",
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, rest, err := cmd.Root().Find(args)
			if err != nil || len(rest) > 0 {
				return cli.UnknownCommandError(topic, args)
			}
			topic.InitDefaultHelpFlag()
			return topic.Help()
		},
	}
}
