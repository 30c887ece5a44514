// Package words writes numbers, times and names for people, in one way on every screen.
package words

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Count writes a number with separators: 1,284. Ids never have any.
func Count(n int64) string {
	s := strconv.FormatInt(n, 10)
	first := len(strings.TrimPrefix(s, "-")) % 3
	var b strings.Builder
	for i, digit := range strings.TrimPrefix(s, "-") {
		if i > 0 && i%3 == first {
			b.WriteByte(',')
		}
		b.WriteRune(digit)
	}
	if n < 0 {
		return "-" + b.String()
	}
	return b.String()
}

// AtMost writes a count that stopped at a bound: 10,000+.
func AtMost(n, bound int64) string {
	if n > bound {
		return Count(bound) + "+"
	}
	return Count(n)
}

// Events writes a number of things, "1 event" or "1,284 events".
func Events(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Count(n) + " " + Plural(noun)
}

// Times writes how often something happened: once, twice, 3 times.
func Times(n int) string {
	switch n {
	case 1:
		return "once"
	case 2:
		return "twice"
	}
	return Count(int64(n)) + " times"
}

// Plural returns the plural of a noun: orders, categories, boxes.
func Plural(noun string) string {
	switch {
	case noun == "":
		return ""
	case strings.HasSuffix(noun, "y") && !strings.ContainsAny(noun[max(0, len(noun)-2):len(noun)-1], "aeiou"):
		return noun[:len(noun)-1] + "ies"
	case strings.HasSuffix(noun, "s"), strings.HasSuffix(noun, "x"), strings.HasSuffix(noun, "ch"), strings.HasSuffix(noun, "sh"):
		return noun + "es"
	}
	return noun + "s"
}

// Duration writes how long something takes, with the digits that people read: 0.8 ms, 41 min, 3
// days.
func Duration(d time.Duration) string {
	switch {
	case d < 0:
		return "0 s"
	case d > 0 && d < 50*time.Microsecond:
		return "< 0.1 ms"
	case d < 10*time.Millisecond:
		return trim(float64(d)/float64(time.Millisecond), "ms")
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 10*time.Second:
		return trim(d.Seconds(), "s")
	case d < 100*time.Second:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 100*time.Minute:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

func trim(value float64, unit string) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0") + " " + unit
}

// Clock writes a time of the past as logs have it, in UTC, and with its date if that is another
// day.
func Clock(at, now time.Time) string {
	at = at.UTC()
	now = now.UTC()
	switch {
	case at.Year() != now.Year():
		return at.Format("2 Jan 2006, 15:04")
	case at.YearDay() != now.YearDay():
		return at.Format("2 Jan, 15:04")
	}
	return at.Format("15:04:05")
}

// Moment writes a time to the minute within a sentence: "at 00:56", "on Sunday at 00:56", "on 24
// December".
func Moment(at, now time.Time) string {
	at = at.UTC()
	now = now.UTC()
	day := func(t time.Time) time.Time { return t.Truncate(24 * time.Hour) }
	switch days := int(day(at).Sub(day(now)).Hours() / 24); {
	case days == 0:
		return "at " + at.Format("15:04")
	case days > 0 && days < 7:
		return "on " + at.Format("Monday at 15:04")
	case days < 0 && days > -7:
		return "on " + at.Format("Monday at 15:04")
	}
	return "on " + at.Format("2 January")
}

// Clean replaces characters that could move the cursor, change colours or reverse the direction of
// a line.
func Clean(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
