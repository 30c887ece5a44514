package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ParentCommand makes cmd a command that only holds others.
func ParentCommand(cmd *cobra.Command, children ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(children...)
	var names []string
	for _, child := range cmd.Commands() {
		names = append(names, child.Name())
	}
	cmd.Args = NoArguments
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return UsageErrorf("%s needs one of the commands %s", CommandName(cmd), strings.Join(names, ", "))
	}
	return cmd
}

// CommandName returns the name of a command without the program's.
func CommandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

func NoArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return UsageErrorf("%s takes flags only, and got the argument %s", CommandName(cmd), Quote(args[0]))
}

// UnknownCommandError returns an error if args name no command, and else nil. Cobra itself complains
// about the first unknown flag after the name.
func UnknownCommandError(cmd *cobra.Command, args []string) error {
	if cmd == nil || !cmd.HasSubCommands() {
		return nil
	}
	if _, rest, err := cmd.Root().Find(args); err == nil {
		args = rest
	}
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			continue
		}
		cmd.SuggestionsMinimumDistance = 2
		hint := ""
		if similar := cmd.SuggestionsFor(arg); len(similar) > 0 {
			for i, name := range similar { // `outbox retry` means `outbox events retry`
				if below, _, err := cmd.Find([]string{name, arg}); err == nil && below.Name() == arg && arg != name {
					similar[i] = name + " " + arg
				}
			}
			hint = ", did you mean " + strings.Join(similar, " or ") + "?"
		}
		return UsageErrorf("unknown command %s%s: see `%s --help`", Quote(arg), hint, cmd.CommandPath())
	}
	return nil
}

// VisitFlags calls visit for each flag of cmd and of the commands below it.
func VisitFlags(cmd *cobra.Command, visit func(*pflag.Flag)) {
	cmd.Flags().VisitAll(visit)
	for _, child := range cmd.Commands() {
		VisitFlags(child, visit)
	}
}
