package pgsession

import (
	"strconv"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestLoginSchedule(t *testing.T) {
	t.Parallel()
	// changesAt returns credentials that change at each of the given seconds.
	changesAt := func(seconds ...float64) func(time.Duration) string {
		return func(age time.Duration) string {
			password := "x"
			for _, second := range seconds {
				if age.Seconds() >= second {
					password += "x"
				}
			}
			return password
		}
	}
	usual := []float64{1, 6, 26, 86, 146, 206, 266}
	for name, c := range map[string]struct {
		credentials func(age time.Duration) string
		want        []float64 // the seconds of the tries in the first five minutes
	}{
		"the same password":       {changesAt(), usual},
		"a token for each login":  {time.Duration.String, usual},
		"a token for each second": {func(age time.Duration) string { return strconv.Itoa(int(age.Seconds())) }, usual},
		"a new password":          {changesAt(100), []float64{1, 6, 26, 86, 100, 160, 220, 280}},
		"a typo, and another try": {changesAt(100, 105), []float64{1, 6, 26, 86, 100, 105, 165, 225, 285}},
		"two changes in a row":    {changesAt(100, 100.5), []float64{1, 6, 26, 86, 100, 102.5, 162.5, 222.5, 282.5}},
		"an early change":         {changesAt(3), []float64{1, 3, 6, 26, 86, 146, 206, 266}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rejectedAt := time.Unix(0, 0)
			schedule := newLoginSchedule(rejectedAt)
			var got []float64
			for age := time.Duration(0); age < 5*time.Minute; age += 100 * time.Millisecond {
				admitted := schedule.admit(c.credentials(age), rejectedAt.Add(age))
				if admitted {
					got = append(got, age.Seconds())
				}
			}
			expect.List(t, "tries", got, c.want)
		})
	}
}
