package console_test

import (
	"fmt"
	"strings"
	"testing"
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

			pages := s.shows(t, "", "mail is failing with status 503") + s.shows(t, "subscriber?name=mail") +
				s.shows(t, "confirm?do=retry&state=retrying")
			for _, alarm := range []string{
				"All its attempts have failed", "has failed every attempt", "100 %", `bad" data-label="Failed/min"`,
				"bad\">\n    <figcaption><span class=\"vital-name\">Failed",
			} {
				if strings.Contains(pages, alarm) != tt.outage {
					t.Errorf("shows %q: %t", alarm, !tt.outage)
				}
			}
		})
	}
}
