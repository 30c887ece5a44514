package cli

import (
	"errors"
	"regexp"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// repeatableAnnotation identifies a flag that keeps every value.
const repeatableAnnotation = "outbox_repeatable"

// MarkRepeatable declares that the named flags keep every value, as string arrays do. Any other
// flag takes one value.
func MarkRepeatable(flags *pflag.FlagSet, names ...string) {
	annotate(flags, repeatableAnnotation, names)
}

// scalarType matches the types of flags whose values nobody means as a list. A choice has the type
// "a|b".
var scalarType = regexp.MustCompile(`^(bool|number|duration|size)$|\|`)

// checkRepeatedFlags rejects each flag that would drop a value, such as a second database or
// filter. The last value of a scalar setting wins, so that a wrapper's default can be overridden.
// The error quotes no value, because a URL, a file name or an event's data can be secret.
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
		_, flagOnly := f.Annotations[FlagOnlyAnnotation]
		lastWins := !flagOnly && scalarType.MatchString(f.Value.Type())
		if !repeatable && !lastWins && f.Value.Type() != "stringArray" && len(given[f]) > 1 {
			err = errors.Join(err, UsageErrorf("--%s takes one value, but got %d: keep one, or run the command once for each",
				f.Name, len(given[f])))
		}
	})
	return err
}
