package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagErrors reports every invalid flag of cmd, whereas pflag stops at the first one.
func (a *App) flagErrors(cmd *cobra.Command, err error) error {
	if _, value := errors.AsType[*pflag.InvalidValueError](err); !value {
		return flagError(cmd, err)
	}
	_, args, _ := cmd.Root().Find(a.args)
	var errs []error
	last := cmd.Flags().ParseAll(args, func(f *pflag.Flag, value string) error {
		if err := f.Value.Set(value); err != nil {
			errs = append(errs, UsageErrorf("--%s: %w", f.Name, FlagValueError(err)))
		}
		return nil
	})
	if last != nil { // for example an unknown flag
		errs = append(errs, flagError(cmd, last))
	}
	return cmp.Or(errors.Join(errs...), flagError(cmd, err))
}

// mistakenFlagPrefix begins the annotations of [SuggestFlag].
const mistakenFlagPrefix = "outbox_mistaken_flag_"

// SuggestFlag makes cmd suggest the flag meant if it is given mistaken, a flag that it lacks.
func SuggestFlag(cmd *cobra.Command, mistaken, meant string) {
	if cmd.Annotations == nil {
		cmd.Annotations = make(map[string]string)
	}
	cmd.Annotations[mistakenFlagPrefix+mistaken] = meant
}

// afterFlagName matches a value in the same argument as its flag name, as in a quoted "--sink URL".
var afterFlagName = regexp.MustCompile(`(?s)([^\pL\pN_-]).+`)

// flagError replaces an error of pflag, whose text quotes arguments that may contain a password.
func flagError(cmd *cobra.Command, err error) error {
	see := ": see `" + cmd.CommandPath() + " --help`"
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return UsageErrorf("unknown flag -%s (long flags begin with two dashes)%s", e.GetSpecifiedName(), see)
		}
		meant, isKnown := cmd.Annotations[mistakenFlagPrefix+e.GetSpecifiedName()]
		if isKnown {
			return UsageErrorf("unknown flag --%s: did you mean --%s?", e.GetSpecifiedName(), meant)
		}
		return UsageErrorf("unknown flag --%s%s", afterFlagName.ReplaceAllString(e.GetSpecifiedName(), "$1…"), see)
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		return UsageErrorf("--%s needs a value%s", e.GetFlag().Name, see)
	}
	return UsageErrorf("a flag is malformed%s", see)
}

// FlagValueError returns the reason why a flag rejected its value, without pflag's copy of the
// value.
func FlagValueError(err error) error {
	// Only --help fails with a NumError. It keeps pflag's own parser, because cobra adds the flag
	// after flagtype.AcceptBoolWords has replaced the parser of the other bool flags.
	if e, ok := errors.AsType[*strconv.NumError](err); ok {
		return fmt.Errorf("%s is not true or false", Quote(e.Num))
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return e.Unwrap()
	}
	return err
}
