package screen

import (
	"fmt"
	"time"
)

// DateTime formats t in UTC, and names that zone. It returns "" if t is nil or zero.
func DateTime(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02 15:04:05 UTC")
}

// RFC3339 formats t in UTC without spaces, so that awk sees one field. It returns "" if t is nil or
// zero.
func RFC3339(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// Duration formats d approximately, as one number and its unit.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%gms", float64(d.Round(100*time.Microsecond)/1000)/1000)
	case d < time.Second:
		return fmt.Sprintf("%dms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%gs", d.Truncate(100*time.Millisecond).Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/day)
}

// Age formats the time since t. It returns "" if t is nil.
func Age(now time.Time, t *time.Time) string {
	if t == nil {
		return ""
	}
	return Duration(max(0, now.Sub(*t)))
}

// Ago formats a past time as "5m ago". It returns "" if t is nil or zero.
func Ago(now time.Time, t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	if since := now.Sub(*t); since >= time.Second {
		return Duration(since.Truncate(time.Second)) + " ago"
	}
	return "now"
}

// Until formats a future time as "in 5m". It returns "" if t is nil or zero.
func Until(now time.Time, t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	if left := t.Sub(now); left >= time.Second {
		return "in " + Duration(left.Truncate(time.Second))
	}
	return "now"
}
