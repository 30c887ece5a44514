package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// story holds the texts for one variant of the demo: delivery to a handler, or through a broker.
type story struct {
	intro  string
	steps  []string // the stages that an event reaches after its commit
	failed string   // the note for a failed delivery
	again  string   // the note for the successful retry
}

var toHandler = story{
	intro: `
A shop changes an invoice and publishes an event, in one transaction.
A worker gives the event to a handler. The time is from the commit to the handler.

`,
	steps:  []string{"the handler"},
	failed: "failed: later events of this invoice wait",
	again:  "came again",
}

var toBroker = story{
	intro: `
A shop changes an invoice and publishes an event, in one transaction.
A worker sends the event to the broker, and a consumer gets it from there.
Both times begin at the commit: to the broker's acknowledgement, and to the consumer.

                                broker   consumer
`,
	steps:  []string{"the broker", "the consumer"},
	failed: "the event waits in the outbox",
	again:  "sent again",
}

const (
	brokerStops = "The broker stops."
	brokerBack  = "The broker is back."
)

const nextSteps = `
Use it in your service:     go get github.com/outbox/outbox
Begin with this program:    https://github.com/outbox/outbox#use-it-in-go
`

// line formats an event with its latency at each step.
func (s *story) line(c change, latencies []time.Duration, note string) string {
	text := fmt.Sprintf("invoice %-3d %-16s", c.invoice.Number, c.eventType)
	for i := range s.steps {
		latency := ""
		if i < len(latencies) {
			latency = milliseconds(latencies[i])
		}
		text += fmt.Sprintf(" %9s ", latency)
	}
	return strings.TrimRight(text+" "+note, " ")
}

// summary returns the closing lines, with the median latency of each step. latencies is indexed by
// step, and is sorted in place.
func (s *story) summary(latencies [][]time.Duration) string {
	n := len(latencies[0])
	if n == 0 {
		return nextSteps
	}
	var medians []string
	for i, step := range s.steps {
		slices.Sort(latencies[i])
		medians = append(medians, fmt.Sprintf("to %s: %s", step, milliseconds(latencies[i][n/2])))
	}
	return fmt.Sprintf("\n%d events. Median time from the commit %s.\n", n, strings.Join(medians, ", ")) + nextSteps
}

func milliseconds(d time.Duration) string {
	if d < 100*time.Microsecond {
		return "<0.1 ms"
	}
	return fmt.Sprintf("%.1f ms", d.Seconds()*1000)
}
