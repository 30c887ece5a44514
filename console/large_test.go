package console_test

import (
	"cmp"
	"flag"
	"fmt"
	"net/http"
	"testing"
	"time"
)

var rows = flag.Int("rows", 0, "number of events with which TestLarge times each page, such as 10000000")

// TestLarge requests each page of a large outbox, in which 1 in 100 events is being retried and 1
// in 10,000 is a dead letter. A cold request is one made after the cached overview has expired.
func TestLarge(t *testing.T) {
	t.Parallel()
	size := cmp.Or(*rows, 20_000)
	s := open(t, nil)
	began := time.Now()
	for _, sql := range []string{
		"ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify",
		fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at)
			SELECT 'order', lpad(to_hex(i / 5), 32, '0')::uuid, (ARRAY['OrderPaid', 'OrderPlaced', 'OrderShipped'])[1 + i %% 3], '{"version": 1, "data": {"total": 4200, "currency": "EUR"}}',
				now() - (%[1]d - i) * interval '10 ms', CASE WHEN i %% 100 > 0 THEN now() END, CASE WHEN i %% 10000 = 0 THEN 10 WHEN i %% 100 = 0 THEN 1 ELSE 0 END,
				CASE WHEN i %% 100 = 0 THEN '503 upstream connect error' END, CASE WHEN i %% 10000 = 0 THEN 'infinity' WHEN i %% 100 = 0 THEN now() + interval '1 hour' END
			FROM generate_series(1, %[1]d) i`, size),
		"INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) SELECT 'order', lpad(to_hex(i * 20), 32, '0')::uuid, 'OrderPaid', '{}' FROM generate_series(1, 5000) i",
		"INSERT INTO events.outbox_subscriber (name) VALUES ('warehouse')",
		"INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers) VALUES ('OrderPaid', '{order}', '{shop}', '{1}', '{warehouse}')",
		"VACUUM ANALYZE events.outbox",
	} {
		if _, err := s.db.Pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("filled in %s", time.Since(began))
	middle := size / 200 * 100
	const (
		some = "event?id="
		none = `class="empty"`
	)
	const unknown = "events?find=11111111-1111-5111-8111-111111111111"
	for path, want := range map[string]string{
		"":                      "503",
		"events":                some,
		"events?state=pending":  "OrderPaid",
		"events?state=held":     some,
		"events?state=retrying": some,
		"events?state=retrying&error-contains=503":  some,
		"events?state=retrying&error-contains=none": none,
		"events?state=dead":                         some,
		"events?state=published":                    "OrderShipped",
		"events?state=all&type=OrderPaid":           some,
		"events?state=all&type=None":                none,
		"events?state=all&newer-than=1h":            some,

		fmt.Sprintf("events?state=all&after=%d", middle):   some,
		fmt.Sprintf("event?id=%d", middle):                 "warehouse",
		fmt.Sprintf("event?id=%d", middle+1):               "EUR",
		"events?find=00000000-0000-0000-0000-000000000100": some,
		unknown: "",

		"catalogue":                             "OrderPaid",
		"confirm?do=retry&state=retrying":       submitButton,
		"confirm?do=discard&state=dead":         submitButton,
		"confirm?do=pause&subscriber=warehouse": submitButton,
	} {
		ask := func() {
			if path != unknown {
				s.shows(t, path, want)
			} else if code, _ := s.request(t, "GET", path, nil); code != http.StatusNotFound {
				t.Errorf("%s: %d", path, code)
			}
		}
		if *rows == 0 {
			ask()
			continue
		}
		time.Sleep(2100 * time.Millisecond) // Let the cached overview expire.
		var took [3]time.Duration
		for i := range took {
			began := time.Now()
			ask()
			took[i] = time.Since(began)
		}
		t.Logf("%-50s first %4d ms, again %4d and %4d ms", path, took[0].Milliseconds(), took[1].Milliseconds(), took[2].Milliseconds())
	}
}
