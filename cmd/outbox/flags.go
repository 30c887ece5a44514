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

	"github.com/outbox/outbox/internal/lib/values"
)

// The types below are values of flags. Their errors are for people; pflag's own speak of strconv.

// setValue reads s with a parser of package values.
func setValue[T any](to *T, s string, parse func(string) (T, error)) error {
	value, err := parse(s)
	if err != nil {
		return fmt.Errorf("%s %w", quoteValue(s), err)
	}
	*to = value
	return nil
}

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
	value, err := strconv.ParseInt(values.Bare(s), 10, 32)
	if err != nil || value < least {
		return fmt.Errorf("%s is not a whole number between %d and %d", quoteValue(s), least, math.MaxInt32)
	}
	*n = int(value)
	return nil
}

// parseID reads the id of an event.
func parseID(s string) (int64, error) {
	id, err := strconv.ParseInt(values.Bare(s), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s is not the id of an event, which is a whole number", quoteValue(s))
	}
	return id, nil
}

// duration is a time greater than zero: see [values.Duration].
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

func (d *duration) Set(s string) error { return setValue((*time.Duration)(d), s, values.Duration) }

// perTime is a rate: a [number], a slash, and a [duration] or its unit alone.
type perTime struct {
	events number
	per    duration
}

func (r *perTime) Set(s string) error {
	events, per, _ := strings.Cut(values.Bare(s), "/")
	if !strings.ContainsAny(per, "0123456789.") {
		per = "1" + per
	}
	if r.events.Set(events) != nil || r.per.Set(per) != nil {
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
	return setValue(&m.Time, s, func(s string) (time.Time, error) { return values.Past(s, time.Now()) })
}

// size is a number of bytes greater than zero, with or without a unit.
type size int

var sizeUnits = []string{"", "KiB", "MiB", "GiB"}

func (z *size) String() string {
	n := int(*z)
	unit := 0
	for ; n > 0 && n%1024 == 0; unit++ {
		n /= 1024
	}
	return strconv.Itoa(n) + sizeUnits[unit]
}

func (z *size) Type() string { return "size" }

func (z *size) Set(s string) error { return setValue((*int)(z), s, values.Size) }

// boolean is pflag's own bool, with the words of [values.Bool].
type boolean struct{ pflag.Value }

func (b boolean) Set(s string) error {
	var yes bool
	if err := setValue(&yes, s, values.Bool); err != nil {
		return err
	}
	return b.Value.Set(strconv.FormatBool(yes))
}

// visitFlags calls visit for each flag of cmd and of the commands below it.
func visitFlags(cmd *cobra.Command, visit func(*pflag.Flag)) {
	cmd.Flags().VisitAll(visit)
	for _, child := range cmd.Commands() {
		visitFlags(child, visit)
	}
}

// synonyms are the words of other programs for the options of a [choice].
var synonyms = map[string]string{"warning": "warn", "err": "error", "information": "info", "text": "console", "pretty": "console"}

// choice is one of some words. An empty one leaves the default.
type choice struct {
	value   string
	options []string
}

func (c *choice) String() string { return c.value }
func (c *choice) Type() string   { return strings.Join(c.options, "|") }

func (c *choice) Set(s string) error {
	word := values.Word(s)
	if word == "" {
		return nil
	}
	if !slices.Contains(c.options, word) {
		word = cmp.Or(synonyms[word], strings.ReplaceAll(word, "_", "-"))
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
	if e, ok := errors.AsType[*strconv.NumError](err); ok { // --help, which cobra adds late
		return fmt.Errorf("%s is not true or false", quoteValue(e.Num))
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return e.Unwrap()
	}
	return err
}
