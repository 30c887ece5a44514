// Package words formats numbers, times and names for people, so that all output looks the same.
package words

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Count formats n with thousands separators, as in 1,284. Do not use it for ids.
func Count(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// AtMost is like [Count], but formats any n above bound as the bound with a plus sign: 10,000+.
func AtMost(n, bound int64) string {
	if n > bound {
		return Count(bound) + "+"
	}
	return Count(n)
}

// Quantity formats n with the singular or plural of noun, as in "1 event" or "1,284 events".
func Quantity(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Count(n) + " " + Plural(noun)
}

// Times formats n as "once", "twice", "3 times" and so on.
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

// Duration formats d rounded to a single unit, as in "0.8 ms", "41 min" or "3 days".
func Duration(d time.Duration) string {
	switch {
	case d < 0:
		return "0 s"
	case d > 0 && d < 50*time.Microsecond:
		return "< 0.1 ms"
	case d < 10*time.Millisecond:
		return formatDecimal(float64(d)/float64(time.Millisecond), "ms")
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 10*time.Second:
		return formatDecimal(d.Seconds(), "s")
	case d < 100*time.Second:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 100*time.Minute:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

func formatDecimal(value float64, unit string) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0") + " " + unit
}

// Minute formats a recent time, as in "23:01 UTC".
func Minute(at time.Time) string { return at.UTC().Format("15:04 UTC") }

// Clock formats a past time, as in "23:01:05 UTC". It includes the date unless that is today.
func Clock(at, now time.Time) string { return BareClock(at, now) + " UTC" }

// BareClock is like [Clock], for a column on a page that names the zone once.
func BareClock(at, now time.Time) string {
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

// Moment formats a time for use in a sentence, as in "at 00:56 UTC", "on Sunday at 00:56 UTC" or
// "on 24 December". A date in another year includes the year.
func Moment(at, now time.Time) string {
	at = at.UTC()
	now = now.UTC()
	day := func(t time.Time) time.Time { return t.Truncate(24 * time.Hour) }
	switch days := int(day(at).Sub(day(now)).Hours() / 24); {
	case days == 0:
		return "at " + Minute(at)
	case -7 < days && days < 7:
		return "on " + at.Format("Monday at 15:04 UTC")
	case at.Year() != now.Year():
		return "on " + at.Format("2 January 2006")
	}
	return "on " + at.Format("2 January")
}

// Clean replaces unprintable characters by spaces. On a terminal they could move the cursor, change
// colours or reverse the direction of the text.
func Clean(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}

// SingleSpaced replaces each run of white space in text, including line breaks, with one space, and
// trims both ends.
func SingleSpaced(text string) string { return strings.Join(strings.Fields(text), " ") }
