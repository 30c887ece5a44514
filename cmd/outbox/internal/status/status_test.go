package status

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestOldSchemaIsNamed(t *testing.T) {
	t.Parallel()
	if text := (&statusReport{Overview: &status.Overview{SchemaVersion: 14, SchemaNeeded: 15}}).footer(); !strings.Contains(text, "schema 14, and this build needs 15: run `outbox migrate up`") {
		t.Errorf("status: %s", text)
	}
}

func TestLongProblemKeepsLink(t *testing.T) {
	t.Parallel()
	const link = manual.URL + "operations.md#backlog-grows"
	long := strings.Repeat("x", 2000)
	got := problemText(screen.Screen{Width: 60}, status.Problem{Text: long + " " + link + " " + long})
	if !strings.Contains(got, "\n  "+link+"\n") || len(got) > len(long) {
		t.Errorf("got %q, want a shortened text with %s on a line of its own", got, link)
	}
}
