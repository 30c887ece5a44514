package main

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var latency = regexp.MustCompile(` +<?[\d.]+ ms`)

// TestDemoViaNATS interrupts the demo while its broker is stopped. Events that were already
// committed must still reach the consumer, once and in order.
func TestDemoViaNATS(t *testing.T) {
	t.Parallel()
	temporary := t.TempDir()
	cmd := process(t, []string{"TMPDIR=" + temporary}, "demo", "--via", "nats", "--for", "1m", "--database-url", pgtest.EmptyDatabase(t).URL)
	stdout := newOutput()
	cmd.Stdout = stdout
	stderr := begin(t, cmd)
	stdout.waitFor(t, contains("The broker stops."))
	send(t, cmd, syscall.SIGINT)
	if code := exitCode(t, cmd); code != cli.ExitOK || stderr.String() != "" {
		t.Errorf("exit code %d: %s", code, stderr)
	}

	text := latency.ReplaceAllString(stdout.String(), " ms")
	for _, story := range [][]string{
		{"invoice 1   InvoiceWritten ms ms", "invoice 1   InvoiceSent ms ms", "invoice 1   InvoicePaid ms ms"},
		{"invoice 2   InvoiceWritten ms ms", "rolled back", "invoice 2   InvoiceSent ms ms", "invoice 2   InvoicePaid ms ms"},
		{"The broker stops.", "The broker is back.", "invoice 3   InvoiceWritten ms ms  sent again", "events. Median time from the commit to the broker: ms, to the consumer: ms."},
	} {
		last := -1
		for _, part := range story {
			at := strings.Index(text, part)
			if at <= last || strings.Count(text, part) != 1 {
				t.Errorf("%q is not there once, after what comes before it", part)
			}
			last = at
		}
	}
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left over: %v, %v", left, err)
	}
	if t.Failed() {
		t.Log("\n" + stdout.String())
	}
}
