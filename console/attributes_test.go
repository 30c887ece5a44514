package console_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
)

func TestAttributesAreShownWithThePayload(t *testing.T) {
	t.Parallel()
	for _, policy := range []console.Payloads{console.PayloadsShown, console.PayloadsAsked, console.PayloadsHidden} {
		s := open(t, func(c *console.Config) { c.Payloads = policy })
		s.db.Exec(t, `SELECT events.publish('order', 1, 'Paid', attributes => $1),
			events.schedule('k', '2100-01-01Z', 'order', 1, 'Paid', attributes => $1)`, `{"tenant": "<acme>"}`)
		for path, want := range map[string]bool{
			"events?state=all":             false,
			"scheduled":                    false,
			"event?id=1":                   policy == console.PayloadsShown,
			"scheduled?key=k":              policy == console.PayloadsShown,
			"event?id=1&payload=show":      policy != console.PayloadsHidden,
			"scheduled?key=k&payload=show": policy != console.PayloadsHidden,
		} {
			_, page := s.request(t, "GET", path, nil)
			if strings.Contains(page, "acme") != want || strings.Contains(page, "tenant") != want {
				t.Errorf("%s, %s: want the attribute shown: %t", policy, path, want)
			}
			wantAbsent(t, page, "<acme>")
		}
	}
}
