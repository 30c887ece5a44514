package sanitise

import (
	"strings"
	"testing"
)

func TestFieldName(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"total", "amountCents", "amount_v2", "x-request-id", "_id", "$schema", "line12b"} {
		if got := FieldName(name); got != name {
			t.Errorf("FieldName(%q) = %q, want it unchanged", name, got)
		}
	}
	for _, name := range []string{"", "7", "cus_4711", "a1b2", "jane@example.org", "Jane Doe", "a\n", "é", strings.Repeat("a", 41)} {
		if got := FieldName(name); got != Hidden {
			t.Errorf("FieldName(%q) = %q, want it hidden", name, got)
		}
	}
}
