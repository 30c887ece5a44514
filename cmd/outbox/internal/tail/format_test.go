package tail

import (
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestFailureIsRecognisableOnATerminal(t *testing.T) {
	t.Parallel()
	const subscriber = "fulfilment/warehouse-reservation-projection-writer"
	dead := stateLine{subscriber: subscriber, row: states.Event{
		ID: 1206, State: states.Dead, OccurredAt: time.Now(),
		EventType: "com.example.billing.invoice.PaymentSucceeded.v2",
		LastError: strings.Repeat("handle event: ", 13) + "no such account",
	}}
	for width := 70; width <= 200; width++ {
		format := textFormat{screen: func() screen.Screen { return screen.Screen{Width: width} }}
		text := string(format.format([]stateLine{dead}))
		for _, want := range []string{subscriber, "invoice.PaymentSucceeded.v2", "no such account"} {
			if !strings.Contains(text, want) {
				t.Errorf("at %d columns, the output lacks %q:\n%s", width, want, text)
			}
		}
		for line := range strings.SplitSeq(text, "\n") {
			if screen.Width(line) > width {
				t.Errorf("a line is wider than %d columns: %s", width, line)
			}
		}
	}
}
