package cli

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// repeatableAnnotation identifies a flag that keeps every value.
const repeatableAnnotation = "outbox_repeatable"

// MarkRepeatable declares that the named flags keep every value, as string arrays do. Any other
// flag takes one value, and a second, different one is a usage error.
func MarkRepeatable(flags *pflag.FlagSet, names ...string) {
	annotate(flags, repeatableAnnotation, names)
}

// checkRepeatedFlags rejects each flag that takes one value, and got different ones. It quotes none
// of them, because a URL, a file name or an event's data can be secret.
func (a *App) checkRepeatedFlags(cmd *cobra.Command) error {
	if cmd.DisableFlagParsing { // The arguments are a line that the shell wants to complete.
		return nil
	}
	// Parse the command line again, because pflag keeps only the last value.
	given := make(map[*pflag.Flag]map[string]bool)
	_, args, _ := cmd.Root().Find(a.args)
	err := cmd.Flags().ParseAll(args, func(f *pflag.Flag, value string) error {
		if given[f] == nil {
			given[f] = make(map[string]bool)
		}
		given[f][value] = true
		return nil
	})
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, repeatable := f.Annotations[repeatableAnnotation]
		if !repeatable && f.Value.Type() != "stringArray" && len(given[f]) > 1 {
			err = errors.Join(err, UsageErrorf("--%s takes one value, but got %d: keep one, or run the command once for each",
				f.Name, len(given[f])))
		}
	})
	return err
}
