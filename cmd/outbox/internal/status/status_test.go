package status

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
)

func TestOldSchemaIsNamed(t *testing.T) {
	t.Parallel()
	if text := (&statusReport{Overview: &admin.Overview{SchemaVersion: 14, SchemaNeeded: 15}}).footer(); !strings.Contains(text, "schema 14, and this build needs 15: run `outbox migrate up`") {
		t.Errorf("status: %s", text)
	}
}
