package cli

import (
	"cmp"
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// filterAnnotation identifies a flag that selects events by one value.
const filterAnnotation = "outbox_filter"

// readOnlyAnnotation identifies a command that changes no events.
const readOnlyAnnotation = "outbox_read_only"

// MarkFilter declares that the named flags select events, and take one value each. No variable can
// set them. Two different values are a usage error, or a warning after [MarkReadOnly].
func MarkFilter(flags *pflag.FlagSet, names ...string) {
	MarkFlagOnly(flags, names...)
	for _, name := range names {
		flags.Lookup(name).Annotations[filterAnnotation] = nil
	}
}

// MarkReadOnly declares that cmd changes no events.
func MarkReadOnly(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = make(map[string]string)
	}
	cmd.Annotations[readOnlyAnnotation] = ""
}

// checkRepeatedFilters reports each filter of cmd that was given different values.
func (a *App) checkRepeatedFilters(cmd *cobra.Command) error {
	_, readOnly := cmd.Annotations[readOnlyAnnotation]
	var errs []error
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if _, isFilter := f.Annotations[filterAnnotation]; !isFilter {
			return
		}
		given, err := a.distinctValues(cmd, f)
		problem := "--" + f.Name + " takes one value, but got " + strings.Join(given, " and ")
		switch {
		case err != nil || len(given) < 2:
			errs = append(errs, err)
		case readOnly:
			a.Warn(problem+": only the last one applies", nil)
		default:
			errs = append(errs, UsageErrorf("%s: nothing was changed", problem))
		}
	})
	return errors.Join(errs...)
}

// distinctValues returns the quoted values of filter, without those that repeat the previous one.
// It parses the command line again, because pflag keeps only the last value.
func (a *App) distinctValues(cmd *cobra.Command, filter *pflag.Flag) (given []string, err error) {
	var previous, previousMeaning string
	_, args, _ := cmd.Root().Find(a.args)
	err = cmd.Flags().ParseAll(args, func(f *pflag.Flag, text string) error {
		if f != filter {
			return nil
		}
		err := f.Value.Set(text)
		meaning := cmp.Or(f.Value.String(), text) // the same for 24h and 1d
		if text != previous && meaning != previousMeaning {
			given = append(given, Quote(text))
		}
		previous = text
		previousMeaning = meaning
		return err
	})
	return given, err
}
