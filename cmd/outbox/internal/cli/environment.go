package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/internal/lib/values"
)

// FlagOnlyAnnotation marks a flag that no variable can set.
const FlagOnlyAnnotation = "outbox_flag_only"

// MarkFlagOnly marks flags for a single call, such as --yes. A variable that was left behind must
// not confirm a deletion.
func MarkFlagOnly(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		if err := flags.SetAnnotation(name, FlagOnlyAnnotation, nil); err != nil {
			panic(err) // there is no such flag
		}
	}
}

// VariableName returns the variable that sets a flag.
func VariableName(flag string) string {
	return "OUTBOX_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// ReadEnvironment sets flags that the command line leaves open. An empty variable counts as none.
func (a *App) ReadEnvironment(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		variable := VariableName(f.Name)
		value := a.Env[variable]
		if f.Changed || value == "" || f.Name == "help" {
			return
		}
		if _, excluded := f.Annotations[FlagOnlyAnnotation]; excluded {
			// To ignore a filter would take more events than somebody meant.
			errs = append(errs, UsageErrorf("%s is set, but --%s works only as a flag: unset the variable", variable, f.Name))
		} else if err := cmd.Flags().Set(f.Name, bareValue(f.Name, value)); err != nil {
			errs = append(errs, UsageErrorf("%s: %w", variable, FlagValueError(err)))
		} else {
			a.fromEnvironment = append(a.fromEnvironment, f.Name)
		}
	})
	return errors.Join(errs...)
}

// ReadWorkerVariable sets a flag that the command line leaves open from the variable of workerFlag,
// its counterpart in `outbox run`. A worker and a cron job often share one environment.
func (a *App) ReadWorkerVariable(flags *pflag.FlagSet, flag, workerFlag string) error {
	variable := VariableName(workerFlag)
	if value := a.Env[variable]; value != "" && !flags.Changed(flag) {
		if err := flags.Set(flag, value); err != nil {
			return UsageErrorf("%s: %w", variable, FlagValueError(err))
		}
	}
	return nil
}

// SetByVariable reports whether the flag got its value from its environment variable.
func (a *App) SetByVariable(flag string) bool { return slices.Contains(a.fromEnvironment, flag) }

// FlagSource names a flag as the user gave it: --flag or its variable.
func (a *App) FlagSource(flag string) string {
	if a.SetByVariable(flag) {
		return VariableName(flag)
	}
	return "--" + flag
}

// bareValue removes the quotes and spaces that an env file leaves around the value of a flag.
func bareValue(flag, value string) string {
	if flag == "source" || flag == "console-label" { // a quote can be a part of these
		return value
	}
	return cmp.Or(values.Bare(value), value) // a blank secret is refused, and does not count as none
}
