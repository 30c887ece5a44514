package validate_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/publish/validate"
)

// wantError checks that err contains want, or is nil if want is empty.
func wantError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if want == "" && err != nil {
		t.Errorf("%s: error = %v, want none", name, err)
	}
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: error = %v, want %q", name, err, want)
	}
}

func TestType(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, text, refusal string }{
		{"the longest type", strings.Repeat("é", 1024), ""},
		{"one byte more", strings.Repeat("é", 1024) + "a", "has 2049 bytes"},
		{"no type", "", "is empty"},
		{"NUL", "\x00a", "contains NUL"},
		{"an invalid byte", "a\xff", "is not valid UTF-8"},
	} {
		wantError(t, tc.name, validate.Type(tc.text), tc.refusal)
	}
}

func TestTimestamp(t *testing.T) {
	t.Parallel()
	end := time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
	west := time.FixedZone("", -2*60*60)
	for _, tc := range []struct {
		name          string
		at            time.Time
		want, refusal string
	}{
		{"the zero time is left to the database", time.Time{}, "NULL", ""},
		{"a time is converted to UTC", time.Date(2026, 3, 1, 23, 0, 0, 0, west), "2026-03-02T01:00:00.000000Z", ""},
		{"the year 1 is valid", time.Time{}.Add(time.Second), "0001-01-01T00:00:01.000000Z", ""},
		{"the end of the year 9999 is not rounded up", end.Add(-1), "9999-12-31T23:59:59.999999Z", ""},
		{"the year 0 is refused", time.Time{}.Add(-1), "NULL", "year 0"},
		{"the year 10000 in UTC is refused", end.In(west), "NULL", "year 10000"},
	} {
		text, err := validate.Timestamp(tc.at)
		wantError(t, tc.name, err, tc.refusal)
		if got := *cmp.Or(text, new("NULL")); got != tc.want {
			t.Errorf("timestamp = %s, want %s: %s", got, tc.want, tc.name)
		}
	}
}
