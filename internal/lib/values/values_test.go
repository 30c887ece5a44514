package values

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// assertParses checks each of the "|"-separated texts, both plain and as an env file would pass it.
func assertParses[T comparable](t *testing.T, parse func(string) (T, error), want T, texts string) {
	t.Helper()
	for text := range strings.SplitSeq(texts, "|") {
		for _, form := range []string{text, `"` + text + `"`, "\ufeff '" + text + "'\r\n"} {
			if got, err := parse(form); err != nil || got != want {
				t.Errorf("%q is %v, %v, want %v", form, got, err, want)
			}
		}
	}
}

func assertRejects[T any](t *testing.T, parse func(string) (T, error), cause, texts string) {
	t.Helper()
	for text := range strings.SplitSeq(texts, "|") {
		if got, err := parse(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q is %v, %v, want an error with %q", text, got, err, cause)
		}
	}
}

func TestBool(t *testing.T) {
	assertParses(t, Bool, true, "true|TRUE|T|1|yes|Y|On")
	assertParses(t, Bool, false, "false|False|f|0|NO|n|off")
	assertRejects(t, Bool, "true or false", `|2|maybe|"yes`)
}

func TestSize(t *testing.T) {
	assertParses(t, Size, 4<<20, "4MiB|4 MiB|4MB|4Mi|4m|4096 kB|4194304|4194304B")
	assertParses(t, Size, 3<<29, "1.5G")
	assertRejects(t, Size, "not a size", "|0|-1|MB|1.5|1,5MB|2GiB|4Mbit|1e3|17179869185GiB")
}

func TestDuration(t *testing.T) {
	const day = 24 * time.Hour
	assertParses(t, Duration, 30*day, "30d|30D|30 days|720H|4w2d|4 weeks 2 days")
	assertParses(t, Duration, 365*day, "1y|1 Year")
	assertParses(t, Duration, 90*time.Minute, "1h30m|1H30M|30m1h|1.5h|90 min|.0625d")
	assertRejects(t, Duration, "months", "6M|1y6M|1mo|3 mons|1 month")
	assertRejects(t, Duration, "not a duration", "|0s|30|1h30|-1d|1,5h|1 000s|293y|292y1y|1x")
}

func TestPast(t *testing.T) {
	past := func(text string) (string, error) {
		at, err := Past(text, time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC))
		return at.UTC().Format(time.RFC3339Nano), err
	}
	assertParses(t, past, "2026-12-01T08:00:00Z", "2h|2 hours ago|2026-12-01T08:00:00Z|2026-12-01 08:00:00+00|2026-12-01 13:30:00+05:30|"+
		"2026-12-01 03:00:00-05|2026-12-01 8:00|2026-12-01T08:00:00|2026-12-01 08:00:00 UTC|2026-12-01 09:00:00 +0100 CET")
	assertParses(t, past, "2026-12-01T08:00:00.123456Z", "2026-12-01 09:00:00.123456+01")
	assertParses(t, past, "2026-12-01T00:00:00Z", "2026-12-01")
	assertRejects(t, past, "offset", "2026-12-01 08:00:00 CST|2026-12-01 08:00 PM")
	assertRejects(t, past, "months", "1M")
	assertRejects(t, past, "neither", "|01/12/2026|2026-02-30|2026-12-01 25:00|1796112000")
}

func TestTimeOfDay(t *testing.T) {
	minutes := func(text string) (int, error) {
		hour, minute, err := TimeOfDay(text)
		return 60*hour + minute, err
	}
	assertParses(t, minutes, 270, "04:30|4:30|04:30:00")
	assertRejects(t, minutes, "time of day", "|4|24:00|04:30:10|4:30pm")
}

func FuzzBool(f *testing.F) {
	f.Add("T")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Bool(text)
		if want, refused := strconv.ParseBool(text); refused == nil && (err != nil || got != want) {
			t.Errorf("%v, %v, want %v", got, err, want)
		}
	})
}

func FuzzList(f *testing.F) {
	f.Add("A", "B C")
	f.Fuzz(func(t *testing.T, a, b string) {
		if len(List(a)) != strings.Count(a, ",")+1 {
			t.Errorf("an item is lost: %q", List(a))
		}
		if strings.ContainsAny(a+b, "\ufeff,'\"[]") {
			return
		}
		for _, form := range []string{`%s,%s`, `"%s, %s"`, `"%s" , "%s"`, `["%s", "%s"]`} {
			if got := List(fmt.Sprintf(form, a, b)); !slices.Equal(got, []string{Bare(a), Bare(b)}) {
				t.Errorf("%s: %q", form, got)
			}
		}
	})
}

func FuzzSize(f *testing.F) {
	f.Add("1.5 MiB")
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := Size(text); err == nil {
			assertParses(t, Size, n, strconv.Itoa(n))
		}
	})
}

// Go's durations keep their meaning, and no sum overflows.
func FuzzDuration(f *testing.F) {
	f.Add("1h.5m3µs")
	f.Add("292y 24 weeks")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Duration(text)
		if (err == nil) != (got > 0) {
			t.Errorf("%s, %v", got, err)
		}
		if want, _ := time.ParseDuration(text); want > 0 && text[0] != '+' && got != want {
			t.Errorf("%s, %v, want %s", got, err, want)
		}
	})
}

func FuzzTime(f *testing.F) {
	for _, text := range []string{"2026-12-01", "2026-12-01 08:00:00", "2026-12-01T08:00:00.5+01:00"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Past(text, time.Time{})
		for _, layout := range []string{time.DateOnly, time.DateTime, time.RFC3339} {
			if want, refused := time.Parse(layout, text); refused == nil && (err != nil || !got.Equal(want)) {
				t.Errorf("%s, %v, want %s", got, err, want)
			}
		}
	})
}
