package values

import (
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

var (
	errDuration = errors.New("is not a duration greater than zero, such as 250ms, 30s, 12h or 30d")
	errMonths   = errors.New("may count months, which differ in length: write days (30d) or minutes (30m)")

	durationTerm = regexp.MustCompile(`^([\d.]+)\s*(\pL+)\s*`)
)

// unit is a multiple of a unit of [time.ParseDuration].
type unit struct {
	factor time.Duration
	base   string
	names  []string
}

var units = []unit{
	{1, "ns", []string{"ns"}},
	{1, "us", []string{"us", "µs", "μs"}},
	{1, "ms", []string{"ms", "msec", "millisecond", "milliseconds"}},
	{1, "s", []string{"s", "sec", "secs", "second", "seconds"}},
	{1, "m", []string{"m", "min", "mins", "minute", "minutes"}},
	{1, "h", []string{"h", "hr", "hrs", "hour", "hours"}},
	{24, "h", []string{"d", "day", "days"}},
	{7 * 24, "h", []string{"w", "week", "weeks"}},
	{365 * 24, "h", []string{"y", "yr", "year", "years"}},
}

// Duration parses a positive duration, such as 250ms, 1h30m, 30D, 2 weeks or 1y. A day is 24 hours,
// and a year is 365 days. An upper-case M means minutes only directly after hours, so that a
// retention of 6M is never mistaken for six minutes.
func Duration(text string) (time.Duration, error) {
	var sum time.Duration
	afterHours := false
	text = Bare(text)
	for text != "" {
		term := durationTerm.FindStringSubmatch(text)
		if term == nil {
			return 0, errDuration
		}
		name := strings.ToLower(term[2])
		if term[2] == "M" && !afterHours || strings.HasPrefix(name, "mo") {
			return 0, errMonths
		}
		i := slices.IndexFunc(units, func(u unit) bool { return slices.Contains(u.names, name) })
		if i < 0 {
			return 0, errDuration
		}
		part, err := time.ParseDuration(term[1] + units[i].base)
		if err != nil || part > (math.MaxInt64-sum)/units[i].factor {
			return 0, errDuration
		}
		sum += part * units[i].factor
		text = text[len(term[0]):]
		afterHours = name[0] == 'h'
	}
	if sum == 0 {
		return 0, errDuration
	}
	return sum, nil
}
