package values

import (
	"fmt"
	"time"
)

// CheckUnit returns an error if a duration from Go code can only be a number without its unit, such
// as 30 or 30*24*3600. It accepts the short times that tests use, such as [time.Nanosecond].
func CheckUnit(field string, d time.Duration) error {
	if !lacksUnit(d) {
		return nil
	}
	return fmt.Errorf("%s is %d, which means %s: multiply the number by its unit, such as time.Second or 24 * time.Hour", field, int64(d), d)
}

func lacksUnit(d time.Duration) bool {
	const secondsPerDay = 24 * 60 * 60
	switch {
	case d <= time.Nanosecond:
		return false
	case d < time.Millisecond && d%time.Microsecond != 0: // any small number
		return true
	case d < time.Second: // days in seconds or milliseconds
		return d%secondsPerDay == 0 && d%time.Millisecond != 0
	}
	// days in milliseconds
	return d < time.Minute && d%(1000*secondsPerDay) == 0 && d%(100*time.Millisecond) != 0
}
