package main

import (
	"regexp"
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
	// The command checks an older event less often, so either outcome can come first. It prints a
	// passing state only if a check meets it.
	all.stdout.waitFor(t, contains("  1  published  "))
	text := all.stdout.waitFor(t, contains("  2  published  "))
	for id, want := range map[string]string{
		"1": "^(pending )?dead (retrying )?(pending )?published $",
		"2": "^(pending )?published $",
	} {
		var got strings.Builder
		for _, match := range regexp.MustCompile(`UTC  `+id+`  (\w+ )`).FindAllStringSubmatch(text, -1) {
			got.WriteString(match[1])
		}
		if !regexp.MustCompile(want).MatchString(got.String()) {
			t.Errorf("event %s has the states %q, want %s:\n%s", id, got.String(), want, text)
		}
	}
	if text := sent.stdout.waitFor(t, lines(2)); !strings.Contains(text, `"n":1`) && !strings.Contains(text, `"n": 1`) {
		t.Errorf("%s", text)
	}
	if text := failures.stdout.String(); strings.Contains(text, "published") {
		t.Errorf("%s", text)
	}
}
