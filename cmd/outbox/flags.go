package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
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
		} else if err := cmd.Flags().Set(f.Name, value); err != nil {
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

// The types below are values of flags. Their errors are for people; pflag's own speak of strconv.

// number is a whole number greater than zero.
type number int

func (n *number) String() string     { return strconv.Itoa(int(*n)) }
func (n *number) Type() string       { return "number" }
func (n *number) Set(s string) error { return setNumber((*int)(n), s, 1) }

// count is a whole number, also zero.
type count int

func (n *count) String() string     { return strconv.Itoa(int(*n)) }
func (n *count) Type() string       { return "number" }
func (n *count) Set(s string) error { return setNumber((*int)(n), s, 0) }

func setNumber(n *int, s string, least int64) error {
	value, err := strconv.ParseInt(s, 10, 32)
	if err != nil || value < least {
		return fmt.Errorf("%s is not a whole number between %d and %d", quoteValue(s), least, math.MaxInt32)
	}
	*n = int(value)
	return nil
}

// parseID reads the id of an event.
func parseID(s string) (int64, error) {
	id, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s is not the id of an event, which is a whole number", quoteValue(s))
	}
	return id, nil
}

// duration is a time greater than zero. It takes the units of [time.ParseDuration], and before them
// weeks and days of 24 hours: 30d, 2w, 1d12h.
type duration time.Duration

// String is empty for zero, so that help shows no default.
func (d *duration) String() string {
	const day = 24 * time.Hour
	switch value := time.Duration(*d); {
	case value == 0:
		return ""
	case value%day == 0:
		return fmt.Sprintf("%dd", value/day)
	default:
		text := value.String() // 1h0m0s
		for _, end := range []string{"m0s", "h0m"} {
			if strings.HasSuffix(text, end) {
				text = text[:len(text)-2]
			}
		}
		return text
	}
}

func (d *duration) Type() string { return "duration" }

var weeksAndDays = regexp.MustCompile(`(?s)^(?:([\d.]+)w)?(?:([\d.]+)d)?(.*)$`)

func (d *duration) Set(s string) error {
	parts := weeksAndDays.FindStringSubmatch(s)
	hours := 0.0
	var errs []error
	for i, hoursInUnit := range []float64{7 * 24, 24} {
		if parts[i+1] != "" {
			n, err := strconv.ParseFloat(parts[i+1], 64)
			hours += n * hoursInUnit
			errs = append(errs, err)
		}
	}
	value, err := time.ParseDuration(fmt.Sprintf("%fh%s", hours, parts[3]))
	if errors.Join(append(errs, err)...) != nil || value <= 0 {
		return fmt.Errorf("%s is not a duration greater than zero, such as 250ms, 30s, 12h or 30d", quoteValue(s))
	}
	*d = duration(value)
	return nil
}

// perTime is a rate: a [number], a slash, and a [duration] or its unit alone.
type perTime struct {
	events number
	per    duration
}

var periods = map[string]string{
	"s": "1s", "sec": "1s", "second": "1s", "m": "1m", "min": "1m", "minute": "1m", "h": "1h", "hour": "1h", "d": "1d", "day": "1d",
}

func (r *perTime) Set(s string) error {
	events, per, _ := strings.Cut(s, "/")
	if r.events.Set(events) != nil || r.per.Set(cmp.Or(periods[per], per)) != nil {
		return fmt.Errorf("%s is not a rate of whole events, such as 20/s, 600/m or 1/2s", quoteValue(s))
	}
	return nil
}

// moment is a time in the past. It takes how long ago that is, as [duration] does, or a date or
// time.
type moment struct{ time.Time }

func (m *moment) String() string { return "" }
func (m *moment) Type() string   { return "time" }

func (m *moment) Set(s string) error {
	var ago duration
	if ago.Set(s) == nil {
		m.Time = time.Now().Add(-time.Duration(ago))
		return nil
	}
	for _, layout := range []string{time.DateOnly, time.DateTime, time.RFC3339} {
		if at, err := time.Parse(layout, s); err == nil {
			m.Time = at
			return nil
		}
	}
	return fmt.Errorf("%s is neither a time such as 2026-12-01 or 2026-12-01T08:00:00Z, nor how long ago that is, such as 12h or 7d", quoteValue(s))
}

// size is a number of bytes greater than zero, with or without a unit.
type size int

var (
	sizeUnits = []string{"", "KiB", "MiB", "GiB"}
	sizeShape = regexp.MustCompile(`^(\d{1,10}) ?(KiB|MiB|GiB|)$`)
)

func (z *size) String() string {
	n, unit := int(*z), 0
	for ; n > 0 && n%1024 == 0; unit++ {
		n /= 1024
	}
	return strconv.Itoa(n) + sizeUnits[unit]
}

func (z *size) Type() string { return "size" }

func (z *size) Set(s string) error {
	if parts := sizeShape.FindStringSubmatch(s); parts != nil {
		digits, _ := strconv.ParseInt(parts[1], 10, 64)
		if bytes := digits << (10 * slices.Index(sizeUnits, parts[2])); bytes > 0 && bytes <= math.MaxInt32 {
			*z = size(bytes)
			return nil
		}
	}
	return fmt.Errorf("%s is not a size greater than zero and below 2GiB, such as 4MiB, 512KiB or 1048576", quoteValue(s))
}

// choice is one of some words. An empty one leaves the default.
type choice struct {
	value   string
	options []string
}

func (c *choice) String() string { return c.value }
func (c *choice) Type() string   { return strings.Join(c.options, "|") }

func (c *choice) Set(s string) error {
	word := strings.ToLower(s)
	if word == "" {
		return nil
	}
	if !slices.Contains(c.options, word) {
		return fmt.Errorf("%s is not one of %s", quoteValue(s), strings.Join(c.options, ", "))
	}
	c.value = word
	return nil
}

// choiceFlag adds a flag that takes one of some words, which a shell completes.
func choiceFlag(cmd *cobra.Command, name, shorthand, standard, usage string, options ...string) *choice {
	c := &choice{value: standard, options: options}
	cmd.Flags().VarP(c, name, shorthand, usage)
	complete := cobra.FixedCompletions(options, cobra.ShellCompDirectiveNoFileComp)
	if err := cmd.RegisterFlagCompletionFunc(name, complete); err != nil {
		panic(err) // registered twice
	}
	return c
}

// flagErrors reports every wrong flag of cmd. pflag stops at the first one.
func (a *app) flagErrors(cmd *cobra.Command, err error) error {
	if _, value := errors.AsType[*pflag.InvalidValueError](err); !value {
		return flagError(cmd, err)
	}
	_, args, _ := cmd.Root().Find(a.args)
	var errs []error
	last := cmd.Flags().ParseAll(args, func(f *pflag.Flag, value string) error {
		if err := f.Value.Set(value); err != nil {
			errs = append(errs, usageErrorf("--%s: %w", f.Name, valueError(err)))
		}
		return nil
	})
	if last != nil { // such as a flag that does not exist
		errs = append(errs, flagError(cmd, last))
	}
	return cmp.Or(errors.Join(errs...), flagError(cmd, err))
}

// afterFlagName matches a value that is stuck to the name of its flag, as in "--sink URL" in quotes.
var afterFlagName = regexp.MustCompile(`(?s)([^\pL\pN_-]).+`)

// flagError replaces the text of pflag's errors: it quotes arguments, which can contain a password.
func flagError(cmd *cobra.Command, err error) error {
	see := ": see `" + cmd.CommandPath() + " --help`"
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return usageErrorf("unknown flag -%s (long flags begin with two dashes)%s", e.GetSpecifiedName(), see)
		}
		return usageErrorf("unknown flag --%s%s", afterFlagName.ReplaceAllString(e.GetSpecifiedName(), "$1…"), see)
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		return usageErrorf("--%s needs a value%s", e.GetFlag().Name, see)
	}
	return usageErrorf("a flag is malformed%s", see)
}

// valueError returns what the value of a flag says about a text that it refuses.
func valueError(err error) error {
	if e, ok := errors.AsType[*strconv.NumError](err); ok { // pflag's own bool
		return fmt.Errorf("%s is not true or false", quoteValue(e.Num))
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return e.Unwrap()
	}
	return err
}
