package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ParentCommand adds children to cmd, and makes cmd fail if it is called without a subcommand.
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

// CommandName returns the path of cmd without the leading "outbox", such as "events retry".
func CommandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

// NoArguments rejects positional arguments. Unlike [cobra.NoArgs], it hides an argument that may be
// secret.
func NoArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return UsageErrorf("%s takes flags only, and got the argument %s", CommandName(cmd), Quote(args[0]))
}

// UnknownCommandError returns an error with suggestions if args name an unknown subcommand of cmd,
// and nil otherwise. Cobra would complain about the first flag after the name instead.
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

// VisitFlags calls visit for each flag of cmd and of all its subcommands.
func VisitFlags(cmd *cobra.Command, visit func(*pflag.Flag)) {
	cmd.Flags().VisitAll(visit)
	for _, child := range cmd.Commands() {
		VisitFlags(child, visit)
	}
}
