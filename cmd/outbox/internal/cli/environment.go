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

// FlagOnlyAnnotation identifies a flag that no environment variable can set.
const FlagOnlyAnnotation = "outbox_flag_only"

// NoVariablesAnnotation identifies a command that ignores the variables of its flags.
const NoVariablesAnnotation = "outbox_no_variables"

// MarkFlagOnly prevents variables from setting the named flags. Use it for flags that belong to a
// single call, such as --yes: a forgotten variable must not confirm a deletion.
func MarkFlagOnly(flags *pflag.FlagSet, names ...string) {
	annotate(flags, FlagOnlyAnnotation, names)
}

func annotate(flags *pflag.FlagSet, annotation string, names []string) {
	for _, name := range names {
		if err := flags.SetAnnotation(name, annotation, nil); err != nil {
			panic(err) // The flag does not exist.
		}
	}
}

// VariableName returns the variable that sets a flag.
func VariableName(flag string) string {
	return "OUTBOX_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// ReadEnvironment sets each flag that is not on the command line from its variable. An empty
// variable counts as unset.
func (a *App) ReadEnvironment(cmd *cobra.Command) error {
	if _, ignores := cmd.Annotations[NoVariablesAnnotation]; ignores {
		return nil
	}
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		variable := VariableName(f.Name)
		value := a.Env[variable]
		if f.Changed || value == "" || f.Name == "help" {
			return
		}
		if _, excluded := f.Annotations[FlagOnlyAnnotation]; excluded {
			if protects(cmd, f, value) {
				errs = append(errs, UsageErrorf("%s is set, but --%s works only as a flag: unset the variable",
					variable, f.Name))
			}
		} else if err := cmd.Flags().Set(f.Name, bareValue(f.Name, value)); err != nil {
			errs = append(errs, UsageErrorf("%s: %w", variable, FlagValueError(err)))
		} else {
			a.fromEnvironment = append(a.fromEnvironment, f.Name)
		}
	})
	return errors.Join(errs...)
}

// protects reports whether cmd could change more than the user intends if it ignored this value of
// f, such as a filter or a dry run. Only commands with --yes or --dry-run select what they change.
func protects(cmd *cobra.Command, f *pflag.Flag, value string) bool {
	on, err := values.Bool(value)
	isOff := f.Value.Type() == "bool" && err == nil && !on
	selects := cmd.Flag("yes") != nil || cmd.Flag("dry-run") != nil
	return selects && !isOff && f.Name != "timeout"
}

// ReadWorkerVariable sets flag, unless it is already set, from the environment variable of
// workerFlag, the equivalent flag of `outbox run`. A worker and a cron job that share one
// environment then use the same value.
func (a *App) ReadWorkerVariable(flags *pflag.FlagSet, flag, workerFlag string) error {
	if flags.Changed(flag) {
		return nil
	}
	variable := VariableName(workerFlag)
	if value := a.Env[variable]; value != "" {
		if err := flags.Set(flag, value); err != nil {
			return UsageErrorf("%s: %w", variable, FlagValueError(err))
		}
	}
	return nil
}

// SetByVariable reports whether the flag got its value from its environment variable.
func (a *App) SetByVariable(flag string) bool { return slices.Contains(a.fromEnvironment, flag) }

// FlagSource returns the name by which the user set a flag, for messages: --flag or its variable.
func (a *App) FlagSource(flag string) string {
	if a.SetByVariable(flag) {
		return VariableName(flag)
	}
	return "--" + flag
}

// bareValue removes the quotes and spaces that an env file leaves around the value of a flag.
func bareValue(flag, value string) string {
	if flag == "source" || flag == "console-label" { // These values can contain quotes.
		return value
	}
	// A blank value is kept, so that a blank secret is rejected instead of counting as unset.
	return cmp.Or(values.Bare(value), value)
}
