package main

import (
	"cmp"
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/internal/lib/values"
)

// flagOnly marks a flag that no variable can set.
const flagOnly = "outbox_flag_only"

// onlyAsFlags marks flags for a single call, such as --yes. A variable that was left behind must
// not confirm a deletion.
func onlyAsFlags(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		if err := flags.SetAnnotation(name, flagOnly, nil); err != nil {
			panic(err) // there is no such flag
		}
	}
}

// variableOf returns the variable that sets a flag.
func variableOf(flag string) string {
	return "OUTBOX_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// readEnvironment sets flags that the command line leaves open. An empty variable counts as none.
func (a *app) readEnvironment(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		variable := variableOf(f.Name)
		value := a.environment[variable]
		if f.Changed || value == "" || f.Name == "help" {
			return
		}
		if _, excluded := f.Annotations[flagOnly]; excluded {
			// To ignore a filter would take more events than somebody meant.
			errs = append(errs, usageErrorf("%s is set, but --%s works only as a flag: unset the variable", variable, f.Name))
		} else if err := cmd.Flags().Set(f.Name, bareValue(f.Name, value)); err != nil {
			errs = append(errs, usageErrorf("%s: %w", variable, valueError(err)))
		} else {
			a.fromEnvironment[f.Name] = true
		}
	})
	return errors.Join(errs...)
}

// readWorkerVariable sets a flag that the command line leaves open from the variable of workerFlag,
// its counterpart in `outbox run`. A worker and a cron job often share one environment.
func (a *app) readWorkerVariable(flags *pflag.FlagSet, flag, workerFlag string) error {
	variable := variableOf(workerFlag)
	if value := a.environment[variable]; value != "" && !flags.Changed(flag) {
		if err := flags.Set(flag, value); err != nil {
			return usageErrorf("%s: %w", variable, valueError(err))
		}
	}
	return nil
}

// spelled names a flag as the user gave it: --flag or its variable.
func (a *app) spelled(flag string) string {
	if a.fromEnvironment[flag] {
		return variableOf(flag)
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
