package cli

import (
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

// reportRepeatedFilter rejects the different values of a filter, or warns if cmd is read-only.
func (a *App) reportRepeatedFilter(cmd *cobra.Command, flag string, given []string) error {
	var quoted []string
	for _, value := range given {
		quoted = append(quoted, Quote(value))
	}
	problem := flag + " takes one value, but got " + strings.Join(quoted, " and ")
	if _, readOnly := cmd.Annotations[readOnlyAnnotation]; !readOnly {
		return UsageErrorf("%s: nothing was changed", problem)
	}
	a.Warn(problem+": only the last one applies", nil)
	return nil
}
