package console_test

import (
	"strings"
	"testing"
)

func TestErrorClasses(t *testing.T) {
	t.Parallel()
	long := "call " + strings.Repeat("the service ", 10)
	for name, c := range map[string]struct {
		a, b    string
		classes int
	}{
		"a status after a verb":     {"upstream returned 404", "upstream returned 503", 2},
		"a status in a wrapped one": {"send: 404 no", "send: 503 no", 2},
		"a status in JSON":          {`{"status_code":404}`, `{"status_code":503}`, 2},
		"a status far back":         {long + "HTTP 404", long + "HTTP 503", 2},
		"a cause far back":          {long + ": no such user", long + ": timeout", 2},
		"ids":                       {"no order 404", "no order 503", 1},
		"ids beside a status":       {"order 7 returned 404", "order 8 returned 404", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.addDelivered(t, "Paid", 2)
			s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
			s.db.Exec(t, `INSERT INTO events.outbox_owed
				SELECT id, 'mail', aggregate_type, aggregate_id, false, 10, CASE id WHEN 1 THEN $1 ELSE $2 END, 'infinity'
				FROM events.outbox`, c.a, c.b)
			for path, marker := range map[string]string{"": `<p class="error">`, "subscriber?name=mail": "error-class="} {
				if got := strings.Count(s.shows(t, path), marker); got != c.classes {
					t.Errorf("/%s has %d classes, want %d", path, got, c.classes)
				}
			}
		})
	}
}
