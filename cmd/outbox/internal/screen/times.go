package screen

import (
	"fmt"
	"time"
)

// DateTime returns a time in UTC, or "" if there is none.
func DateTime(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02 15:04:05")
}

// RFC3339 returns a time in one word, for lists that awk reads.
func RFC3339(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// Short returns a duration as one number and its unit.
func Short(d time.Duration) string {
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

// Ago says how long ago a time was, or "" if there is none.
func Ago(now time.Time, t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	if since := now.Sub(*t); since >= time.Second {
		return Short(since.Truncate(time.Second)) + " ago"
	}
	return "now"
}

// Until says in how long a time comes, or "" if there is none.
func Until(now time.Time, t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	if left := t.Sub(now); left >= time.Second {
		return "in " + Short(left.Truncate(time.Second))
	}
	return "now"
}
