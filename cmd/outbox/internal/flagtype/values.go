package flagtype

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/values"
)

// setValue parses s into *to with a parser of package values, and adds s to the error.
func setValue[T any](to *T, s string, parse func(string) (T, error)) error {
	value, err := parse(s)
	if err != nil {
		return fmt.Errorf("%s %w", cli.Quote(s), err)
	}
	*to = value
	return nil
}

// PositiveInt is a whole number greater than zero.
type PositiveInt int

func (n *PositiveInt) String() string     { return strconv.Itoa(int(*n)) }
func (n *PositiveInt) Type() string       { return "number" }
func (n *PositiveInt) Set(s string) error { return setNumber((*int)(n), s, 1) }

// NonNegativeInt is a whole number that may be zero.
type NonNegativeInt int

func (n *NonNegativeInt) String() string     { return strconv.Itoa(int(*n)) }
func (n *NonNegativeInt) Type() string       { return "number" }
func (n *NonNegativeInt) Set(s string) error { return setNumber((*int)(n), s, 0) }

func setNumber(n *int, s string, minimum int64) error {
	value, err := strconv.ParseInt(values.Bare(s), 10, 32)
	if err != nil || value < minimum {
		return fmt.Errorf("%s is not a whole number between %d and %d", cli.Quote(s), minimum, math.MaxInt32)
	}
	*n = int(value)
	return nil
}

// ParseEventID reads the id of an event.
func ParseEventID(s string) (int64, error) {
	id, err := strconv.ParseInt(values.Bare(s), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s is not the id of an event, which is a whole number", cli.Quote(s))
	}
	return id, nil
}

// Duration is a positive duration in the syntax of [values.Duration].
type Duration time.Duration

// String returns "" for zero, so that the help shows no default.
func (d *Duration) String() string {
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

func (d *Duration) Type() string { return "duration" }

func (d *Duration) Set(s string) error { return setValue((*time.Duration)(d), s, values.Duration) }

// ParseDelays reads a list of positive durations, such as 1s,10s,1m.
func ParseDelays(s string) (delays []time.Duration, err error) {
	for _, item := range values.List(s) {
		if len(strings.Fields(item)) != 1 { // A Duration would read "1s 10s" as 11 seconds.
			return nil, fmt.Errorf("%s is not a list of delays: write them like 1s,10s,1m", cli.Quote(s))
		}
		var delay Duration
		if err := delay.Set(item); err != nil {
			return nil, err
		}
		delays = append(delays, time.Duration(delay))
	}
	return delays, nil
}

// Rate is a number of events per duration, such as 5/10s or 20/s.
type Rate struct {
	Events PositiveInt
	Per    Duration
}

func (r *Rate) Set(s string) error {
	events, per, _ := strings.Cut(values.Bare(s), "/")
	if !strings.ContainsAny(per, "0123456789.") {
		per = "1" + per
	}
	err := r.Events.Set(events)
	if err == nil {
		err = r.Per.Set(per)
	}
	if err != nil {
		return fmt.Errorf("%s is not a rate of whole events, such as 20/s, 600/m or 1/2s", cli.Quote(s))
	}
	return nil
}

// PastTime is a point in the past, given as an age (7d), a date, or a timestamp.
type PastTime struct{ time.Time }

func (m *PastTime) String() string { return "" }
func (m *PastTime) Type() string   { return "time" }

func (m *PastTime) Set(s string) error {
	return setValue(&m.Time, s, func(s string) (time.Time, error) { return values.Past(s, time.Now()) })
}

// ByteSize is a number of bytes greater than zero, with or without a unit.
type ByteSize int

var sizeUnits = []string{"", "KiB", "MiB", "GiB"}

func (z *ByteSize) String() string {
	n := int(*z)
	unit := 0
	for ; n > 0 && n%1024 == 0; unit++ {
		n /= 1024
	}
	return strconv.Itoa(n) + sizeUnits[unit]
}

func (z *ByteSize) Type() string { return "size" }

func (z *ByteSize) Set(s string) error { return setValue((*int)(z), s, values.Size) }

// AcceptBoolWords makes every bool flag of root and its subcommands accept words such as yes and
// off. Call it after all commands have been added.
func AcceptBoolWords(root *cobra.Command) {
	cli.VisitFlags(root, func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = wordBool{f.Value}
		}
	})
}

// wordBool extends pflag's bool value with the words that [values.Bool] accepts.
type wordBool struct{ pflag.Value }

func (b wordBool) Set(s string) error {
	var yes bool
	if err := setValue(&yes, s, values.Bool); err != nil {
		return err
	}
	return b.Value.Set(strconv.FormatBool(yes))
}
