package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestTailShowsOutcomes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := newAnswering(t, 422)
	startWorker(t, db, "--sink", r.URL)
	const width = 80
	all := startOnTerminal(t, db, width, []string{"NO_COLOR=1"}, "tail")
	failures := start(t, db, strings.NewReader(""), "tail", "--failed", "--error-contains", "POSITIVE")
	sent := start(t, db, strings.NewReader(""), "tail", "--state", "published", "-o", "json")
	insert(t, db, 1)
	const failed = "  1  dead               InvoicePaid  app/webhook: 422 amount must b…"
	shownLines(t, strings.ReplaceAll(all.stdout.waitFor(t, contains(failed)), "\r\n", "\n"), width)
	failures.stdout.waitFor(t, contains("  1  dead       -       InvoicePaid  invoice/"))

	r.status.Store(200)
	outboxOn(t, db, "events", "retry", "1", "--yes", "--wait").succeeds(t)
	insert(t, db, 1)
	text := all.stdout.waitFor(t, contains("  2  published  "))
	// There may be an extra line for the retry.
	if !strings.Contains(text, "  1  published  ") || strings.Count(text, "\n") > 4 {
		t.Errorf("%s", text)
	}
	if text := sent.stdout.waitFor(t, lines(2)); !strings.Contains(text, `"n":1`) && !strings.Contains(text, `"n": 1`) {
		t.Errorf("%s", text)
	}
	if text := failures.stdout.String(); strings.Contains(text, "published") {
		t.Errorf("%s", text)
	}
}
