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

// MaxWidth limits the width of the help, because longer lines are hard to read.
const MaxWidth = 100

// Install replaces cobra's help layout and its help command.
func Install(app *cli.App, root *cobra.Command) {
	root.SetHelpCommand(newHelpCommand())
	UseTopics(app, root, DefaultTopics)
}

// UseTopics sets the topics by which the help of a command and its subcommands lists their flags.
func UseTopics(app *cli.App, command *cobra.Command, topics []Topic) {
	command.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		width := min(cmp.Or(app.Screen().Width, MaxWidth), MaxWidth)
		fmt.Fprint(cmd.OutOrStdout(), Text(cmd, topics, width))
	})
}

// Text returns the help of a command. The first paragraph of cmd.Long says what the command does.
// The examples follow, ahead of the other paragraphs, because most people copy one.
func Text(cmd *cobra.Command, topics []Topic, width int) string {
	var b strings.Builder
	section := func(title, text string) {
		text = strings.TrimRight(text, "\n")
		if text != "" {
			b.WriteString("\n" + title + text + "\n")
		}
	}

	summary, details, _ := strings.Cut(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n")
	section("", reflow(summary, width))
	section("", FormatExamples(cmd.Example, width))
	section("", reflow(details, width))
	if cmd.HasAvailableSubCommands() {
		for _, g := range append([]*cobra.Group{{Title: "Commands:"}}, cmd.Groups()...) {
			section(g.Title+"\n", commandList(cmd, g.ID, width))
		}
		section("", fmt.Sprintf("`%s COMMAND --help` shows the details of a command.", cmd.CommandPath()))
	} else {
		section("Usage: ", cmd.UseLine())
	}

	for _, group := range GroupFlags(cmd, topics) {
		section(group.Title+":\n", flagList(group.Flags, width))
	}
	if !cmd.HasParent() || cmd.Flag("database-url") != nil {
		section("", "Variables set flags too: OUTBOX_CONNECT_TIMEOUT sets --connect-timeout.")
	}
	return strings.TrimLeft(b.String(), "\n")
}

// FormatExamples fits example commands and their remarks to width, so that each command can still
// be pasted into a shell.
func FormatExamples(text string, width int) string {
	var b strings.Builder
	for line := range strings.SplitSeq(text, "\n") {
		switch parts := commandWithRemark.FindStringSubmatch(line); {
		case screen.Width(line) <= width:
			b.WriteString(line + "\n")
		case parts == nil:
			b.WriteString(wrapCommand(line, width))
		case len(parts[1])+screen.MinTextWidth <= width:
			b.WriteString(screen.HangingIndent(parts[1], parts[2], width))
		default:
			b.WriteString(wrapCommand(parts[1], width) + screen.HangingIndent("        ", parts[2], width))
		}
	}
	return b.String()
}

var (
	// commandWithRemark matches a command and a remark, separated by two or more spaces.
	commandWithRemark = regexp.MustCompile(`^(.*\S  +)(\S.*)$`)
	// shellWord matches a word with its leading spaces. A flag and its value count as one word.
	shellWord = regexp.MustCompile(` *(--[\w-]+ )?('[^']*'|"[^"]*"|\S)+( \\$)?`)
)

// wrapCommand breaks a shell command between words, with backslash continuations.
func wrapCommand(command string, width int) string {
	var done, line string
	for _, word := range shellWord.FindAllString(command, -1) {
		if line != "" && screen.Width(line+word+` \`) > width {
			done += line + " \\\n"
			line = "   "
		}
		line += word
	}
	return done + line + "\n"
}

// flagList formats flags in two columns. A very long flag name gets a line of its own.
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

// commandList formats the subcommands of cmd that belong to a cobra group.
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

// listItem matches a list item: two spaces, a term, two or more spaces, and a description.
var listItem = regexp.MustCompile(`^(  \S.*?  +)(\S.*)$`)

// reflow rewraps the paragraphs and list items of text to width.
func reflow(text string, width int) string {
	var b strings.Builder
	prefix := ""
	rest := ""
	flush := func() {
		if prefix+rest != "" {
			b.WriteString(screen.HangingIndent(prefix, rest, width))
		}
		prefix = ""
		rest = ""
	}

	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		item := listItem.FindStringSubmatch(line)
		switch {
		case strings.TrimSpace(line) == "":
			flush()
			b.WriteString("\n")
		case strings.HasPrefix(line, "\t"): // a command to copy
			flush()
			b.WriteString(line + "\n")
		case item != nil && strings.TrimSpace(item[1]) != "":
			flush()
			prefix = item[1]
			rest = item[2]
		default:
			rest = strings.TrimSpace(rest + " " + strings.TrimSpace(line))
		}
	}
	flush()
	return b.String()
}

// newHelpCommand replaces cobra's help command, which succeeds for an unknown command.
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
