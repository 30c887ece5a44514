package shop

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const intro = `
A shop changes an invoice and publishes an event, in one transaction.
A worker gives the event to a handler. The time is from the commit to the handler.

`

const nextSteps = `
Use it in your service:     go get github.com/outbox/outbox
Begin with this program:    https://github.com/outbox/outbox#use-it-in-go
`

// line formats an event with its latency and a note. Either may be empty.
func line(c change, latency, note string) string {
	text := fmt.Sprintf("invoice %-3d %-16s %9s  %s", c.invoice.Number, c.eventType, latency, note)
	return strings.TrimRight(text, " ")
}

// summary returns the closing lines, with the median latency. It sorts latencies in place.
func summary(latencies []time.Duration) string {
	n := len(latencies)
	if n == 0 {
		return nextSteps
	}
	slices.Sort(latencies)
	median := milliseconds(latencies[n/2])
	return fmt.Sprintf("\n%d events. Median time from the commit to the handler: %s.\n", n, median) + nextSteps
}

func milliseconds(d time.Duration) string {
	if d < 100*time.Microsecond {
		return "<0.1 ms"
	}
	return fmt.Sprintf("%.1f ms", d.Seconds()*1000)
}
