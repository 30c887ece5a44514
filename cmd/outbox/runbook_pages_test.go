//go:build unix

package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/testrig/documented"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestDocumentedDeadLetters(t *testing.T) {
	t.Parallel()
	const page = "docs/dead-letters.md"
	walkThrough(t, printedSteps(t, page), map[string]func(*testing.T, *walkthrough){
		"Find and retry a dead letter": func(t *testing.T, w *walkthrough) {
			samples := printedSamples(t, page, "Find and retry a dead letter")
			analytics, _ := w.failing(422, "--group", "billing")
			w.asOperator()
			w.eventuallyShows(w.take("list"), samples[0])
			w.eventuallyShows(w.take("show"), samples[1])
			analytics.status.Store(200)
			w.doAndCompare("retry", samples[2])
			analytics.gets(t, "1")
		},
		"Discard a dead letter": func(t *testing.T, w *walkthrough) {
			w.failing(422, "--group", "billing")
			w.asOperator()
			w.doAndCompare("discard", printedSamples(t, page, "Discard a dead letter")[0])
			w.settled(0)
		},
		"Filters and scripts": func(t *testing.T, w *walkthrough) {
			analytics, worker := w.failing(422, "--group", "billing")
			w.asOperator()
			w.doAndCompare("--dry-run", printedSamples(t, page, "Filters and scripts")[0])
			script := w.take("--yes") + " </dev/null"
			w.shell(strings.Replace(script, " --yes", "", 1)+"; test $? = 2", "nothing was changed")
			w.shell(script + "; test $? = 1")
			w.stop(worker)
			w.shell(script + " --timeout 1s; test $? = 3")
			analytics.status.Store(200)
			w.twoSinks(analytics, "--group", "billing")
			analytics.gets(t, "1")
		},
	})
}

func TestDocumentedSupport(t *testing.T) {
	t.Parallel()
	const page = "docs/console.md"
	steps := printedSteps(t, page)
	delete(steps, "Console") // Its command needs a fixed port.
	walkThrough(t, steps, map[string]func(*testing.T, *walkthrough){
		"Answer a customer": func(t *testing.T, w *walkthrough) {
			mail := newEndpointWithMessage(t, 500, sampleMessage)
			startWorker(t, w.db, "--group", "billing", "--sink", "mail="+mail.url, "--sink", "receipts=discard")
			w.db.Exec(t, `SELECT events.publish('order', 42, 'InvoicePaid', '{"customer_id": 17}')`)
			w.settled(1)
			w.asOperator()
			w.do("list", "4711")
			w.eventuallyShows(w.take("show"), printedSamples(t, page, "Answer a customer")[0])
			mail.status.Store(200)
			w.do("retry")
			w.settled(0)
		},
	})
}

func TestDocumentedRetention(t *testing.T) {
	t.Parallel()
	const page = "docs/retention.md"
	const backdate = "UPDATE events.outbox SET published_at = now() - interval '31 days'"
	walkThrough(t, printedSteps(t, page), map[string]func(*testing.T, *walkthrough){
		"Delete old events": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, backdate)
			w.doAndCompare("archive", printedSamples(t, page, "Delete old events")[0])
		},
		"Deleting rows": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(422, "--group", "billing")
			analytics.status.Store(200)
			w.publish(2)
			w.settled(1)
			w.db.Exec(t, backdate)
			w.psql(w.take("DELETE"), "WARNING", "DELETE 1")
			eventually(t, w.db, 4711, "SELECT id FROM events.outbox")
		},
		"Keep an audit": func(t *testing.T, w *walkthrough) {
			w.fill("https://example.com", newEndpoint(t, 200).url)
			w.publish(1)
			w.db.Exec(t, backdate)
			w.publish(2)
			w.do("create")
			w.leaveRunning("run")
			eventually(t, w.db, 1, "SELECT count(*) FROM audit.events")
			w.do("backfill", "copied 1 event")
			w.do("--require-audit", "deleted 1 event")
		},
		"Erase a customer": func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "SELECT events.publish('customer', 42, 'CustomerMoved', '{}') FROM generate_series(1, 2)")
			w.doAndCompare("erase", printedSamples(t, page, "Erase a customer")[0])
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox")
			w.psql(w.take("outbox_drop_statistics"))
		},
	})
}

// printedSamples returns the sample outputs in one section of a page.
func printedSamples(t *testing.T, page, heading string) []string {
	t.Helper()
	var samples []string
	for _, block := range documented.Blocks(t, filepath.Join("../..", page)) {
		if block.Heading == heading && block.Language == "text" {
			samples = append(samples, block.Text)
		}
	}
	if len(samples) == 0 {
		t.Fatalf("%s has no sample output under %q", page, heading)
	}
	return samples
}

// timeDependent matches the lines of `outbox status` that end in rates or times of day. Its group
// is the stable beginning of the line.
var timeDependent = regexp.MustCompile(`(?m)^(.* given up |\d.* |billing/\w+ +(?:ok +\d+|fails)).*$`)

// withoutRates cuts the rates and times of day from a sample of `outbox status`.
func withoutRates(sample string) string {
	return timeDependent.ReplaceAllString(sample, "${1}…")
}

// doAndCompare runs the next step, which must contain part, and compares its output with sample.
func (w *walkthrough) doAndCompare(part, sample string) {
	w.t.Helper()
	if err := w.compareOutput(w.take(part), sample); err != nil {
		w.t.Error(err)
	}
}

// eventuallyShows repeats a command until its output matches sample.
func (w *walkthrough) eventuallyShows(line, sample string) {
	w.t.Helper()
	pgtest.Eventually(w.t, func() error { return w.compareOutput(line, sample) })
}

func (w *walkthrough) compareOutput(line, sample string) error {
	w.t.Helper()
	// The terminal's echo of the answer would end a prompt's line, but the echo is not captured.
	out := strings.ReplaceAll(w.shell(line), "[y/N] ", "[y/N] y\n")
	if !documented.Shows(sample, out) {
		return fmt.Errorf("%s prints:\n%s\nbut the manual shows:\n%s", line, out, sample)
	}
	return nil
}
