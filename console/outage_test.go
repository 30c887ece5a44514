package console_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/status"
)

func TestFewFailedCallsAreNoOutage(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		calls    string // of every other minute, newest first: x has failed, and o has succeeded
		attempts int    // of each of two failed events
		outage   bool
	}{
		"one call":                         {"x", 1, false},
		"two calls":                        {"x x", 1, false},
		"two calls in a minute":            {"xx", 1, false},
		"one call after a success":         {"x o x x", 1, false},
		"poison events beside a success":   {"x o", 6, false},
		"recovered":                        {"o xxx", 2, false},
		"three calls in a minute":          {"xxx o", 1, true},
		"three calls of a quiet service":   {"x x x o", 1, true},
		"retries that are now hours apart": {"x", 6, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
				SELECT events.publish('order', i, 'Paid') FROM generate_series(1, 2) i;
				UPDATE events.outbox SET `+retrying)
			s.db.Exec(t, "UPDATE events.outbox SET retry_count = $1", tt.attempts)
			for i, calls := range strings.Fields(tt.calls) {
				counts := fmt.Sprintf(`{"calls": {"Paid": {"mail": {"all": %d, "failed": %d}}}}`, len(calls), strings.Count(calls, "x"))
				s.db.Exec(t, `INSERT INTO events.outbox_minute
					VALUES (date_trunc('minute', now()) - $1::int * interval '2 min', gen_random_uuid(), $2)`, i, counts)
			}

			overview := s.shows(t, "")
			problem := element(t, overview, problemOf(status.ProblemFailing))
			wantIn(t, problem, "<h2", "mail", "503")
			lastVital := overview[strings.LastIndex(overview, "<figure"):]
			subscriber := s.shows(t, "subscriber?name=mail")
			for alarm, shown := range map[string]bool{
				"the start of the outage":       strings.Contains(textOf(problem), "{time}"),
				"a warning of a retry":          strings.Contains(s.shows(t, "confirm?do=retry&state=retrying"), warning),
				"the share of failed calls":     strings.Contains(subscriber, "100 %"),
				"a red rate in the table":       strings.Contains(element(t, overview, `class="table subs"`), `class="num bad"`),
				"a red chart on the overview":   strings.Contains(lastVital, `class="vital bad"`),
				"a red chart of the subscriber": strings.Contains(subscriber, `class="vital bad"`),
			} {
				if shown != tt.outage {
					t.Errorf("shows %s: %t", alarm, shown)
				}
			}
		})
	}
}
