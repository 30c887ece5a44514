package values

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
	"time"
)

var (
	errTime = errors.New("is not a time such as 2026-12-01 or 2026-12-01T08:00:00Z")
	errZone = errors.New("has letters after the time, which can be ambiguous: write 24 hours and an offset, such as 20:00+01")
	errPast = errors.New("is neither a time such as 2026-12-01 or 2026-12-01T08:00:00Z, nor a duration before now, such as 12h or 7d")

	// timeShape captures the date, the hour and minute, the seconds, the offset, and the zone name.
	timeShape = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:(?:t| +)(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? *([+-][\d:]+)?(z| [a-z/_]+)?)?$`)
)

// Time parses a date or timestamp in the formats of RFC 3339, psql and Go. Without an offset it
// assumes UTC.
func Time(text string) (time.Time, error) {
	parts := timeShape.FindStringSubmatch(Word(text))
	if parts == nil {
		return time.Time{}, errTime
	}
	offset := parts[4]
	zone := strings.TrimSpace(parts[5])
	isUTC := zone == "" || zone == "z" || zone == "utc" || zone == "gmt"
	if zone == "pm" || offset == "" && !isUTC {
		return time.Time{}, errZone
	}
	whole := parts[1] + " " + cmp.Or(parts[2], "00:00") + cmp.Or(parts[3], ":00") + cmp.Or(offset, "Z")
	for _, layout := range []string{"Z07:00", "Z07", "Z0700"} {
		if at, err := time.Parse(time.DateTime+layout, whole); err == nil {
			return at, nil
		}
	}
	return time.Time{}, errTime
}

// Past parses either a [Time], or a [Duration] before now, such as "7d" or "2 hours ago".
func Past(text string, now time.Time) (time.Time, error) {
	ago, err := Duration(strings.TrimSuffix(Bare(text), " ago"))
	switch {
	case err == nil:
		return now.Add(-ago), nil
	case errors.Is(err, errMonths):
		return time.Time{}, err
	}
	at, err := Time(text)
	if errors.Is(err, errTime) {
		err = errPast
	}
	return at, err
}

// TimeOfDay parses a time such as 04:00, 4:00 or 04:00:00. The seconds must be zero.
func TimeOfDay(text string) (hour, minute int, err error) {
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if at, err := time.Parse(layout, Bare(text)); err == nil && at.Second() == 0 {
			return at.Hour(), at.Minute(), nil
		}
	}
	return 0, 0, errors.New("is not a time of day, such as 04:00")
}
