package doctor

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestEachMisspellingHasOneLine(t *testing.T) {
	t.Parallel()
	unseen := []status.UnseenType{{Subscriber: "a", Type: "Send", Similar: "Sent"}}
	for _, name := range []string{"a", "b", "c"} {
		unseen = append(unseen,
			status.UnseenType{Subscriber: name, Type: "Payed", Similar: "Paid"},
			status.UnseenType{Subscriber: name, Type: "Rare"})
	}
	var e Examination
	e.addUnseen(unseen)
	got := e.Text(screen.Screen{})
	for _, want := range []string{`a subscribes to "Send"`, `3 subscribers subscribe to "Payed"`, "1 subscribed type "} {
		if !strings.Contains(got, want) || strings.Count(got, "\n") != 3 {
			t.Errorf("want three lines, one with %q, got\n%s", want, got)
		}
	}
}
