package status

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestLongProblemKeepsLink(t *testing.T) {
	t.Parallel()
	link := manual.URL + "operations.md#backlog-grows"
	long := strings.Repeat("x", 2000)
	got := problemText(screen.Screen{Width: 60}, status.Problem{Text: long + " " + link + " " + long})
	if !strings.Contains(got, "\n  "+link+"\n") || len(got) > len(long) {
		t.Errorf("got %q, want a shortened text with %s on a line of its own", got, link)
	}
}
