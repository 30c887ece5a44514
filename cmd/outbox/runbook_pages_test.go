//go:build unix

package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDocumentedDeadLetters(t *testing.T) {
	t.Parallel()
	steps := printedSteps(t, "docs/operations.md")
	maps.DeleteFunc(steps, func(heading string, _ []string) bool { return deadLetterScenes[heading] == nil })
	walkThrough(t, steps, deadLetterScenes)
}

// deadLetterScenes follows the runbook's sections about dead letters.
var deadLetterScenes = map[string]func(*testing.T, *walkthrough){
	"Dead letters": func(t *testing.T, w *walkthrough) {
		analytics, worker := w.failing(422, "--group", "billing")
		w.asOperator()
		w.eventuallyShows(w.take("list"), sampleDeadList)
		w.eventuallyShows(w.take("show"), sampleDeadLetter)
		analytics.status.Store(200)
		w.doAndCompare("retry", "retrying 1 event\n1 of 1 delivered")
		analytics.gets(t, "1")

		analytics.status.Store(422)
		w.publish(2)
		w.settled(1)
		w.stop(worker)
		// The second rejection need not be final yet.
		w.db.Exec(t, "UPDATE events.outbox_owed SET next_retry_at = 'infinity'")
		w.do("--error-contains")
		eventually(t, w.db, "4712 t", "SELECT string_agg(concat(id, ' ', isfinite(next_retry_at)), ',') FROM events.outbox_failures")
	},
	"Discard a dead letter": func(t *testing.T, w *walkthrough) {
		w.failing(422, "--group", "billing")
		w.asOperator()
		w.doAndCompare("discard", "discarded 1 dead letter; the copy is in discarded.ndjson")
		w.settled(0)
	},
	"Query failures in SQL": func(t *testing.T, w *walkthrough) {
		analytics, _ := w.failing(422, "--group", "billing")
		analytics.status.Store(500)
		w.publish(2) // a retry, which the query leaves out
		w.settled(2)
		w.asOperator()
		w.psql(w.take("outbox_failures"), "4711", "billing/analytics", " 10 | 422 "+sampleMessage, "(1 row)")
		w.psql("SELECT id, retry_count, last_error FROM events.outbox WHERE published_at IS NULL AND retry_count >= 10",
			"4711", " 10 | 422 "+sampleMessage, "(1 row)")
		w.psql("SELECT id, retry_count, last_error FROM events.outbox WHERE published_at IS NULL AND retry_count < 10",
			"4712", " 1 | 500 "+sampleMessage, "(1 row)")
	},
}

// TestDocumentedRetryInScript checks the exit codes that the help of `outbox dead retry` lists.
func TestDocumentedRetryInScript(t *testing.T) {
	t.Parallel()
	w := newWalkthrough(t, pgtest.Database(t))
	analytics, worker := w.failing(422, "--group", "billing")
	w.asOperator()
	w.shell("outbox dead retry --type InvoicePaid --error-contains invoice --dry-run", "would retry 1 dead letter")
	const script = "outbox dead retry 4711 --wait </dev/null"
	w.shell(script+"; test $? = 2", "nothing was changed")
	w.shell(script + " --yes; test $? = 1")
	w.stop(worker)
	w.shell(script + " --yes --timeout 1s; test $? = 3")
	analytics.status.Store(200)
	w.twoSinks(analytics, "--group", "billing")
	analytics.gets(t, "1")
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
			w.eventuallyShows(w.take("show"), sampleRetryingEvent)
			mail.status.Store(200)
			w.do("retry")
			w.settled(0)
		},
	})
}

// backdate makes every event older than the default retention.
const backdate = "UPDATE events.outbox SET published_at = now() - interval '31 days'"

func TestDocumentedRetention(t *testing.T) {
	t.Parallel()
	const page = "docs/retention.md"
	walkThrough(t, printedSteps(t, page), map[string]func(*testing.T, *walkthrough){
		"Delete old events": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, backdate)
			w.doAndCompare("archive", "deleted 1 event")
		},
		"Deleting rows": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(422, "--group", "billing")
			analytics.status.Store(200)
			w.publish(2)
			w.settled(1)
			w.db.Exec(t, backdate) // also the dead letter, as if an earlier release had published it
			w.psql(w.take("DELETE"), "WARNING", "DELETE 1")
			eventually(t, w.db, 4711, "SELECT id FROM events.outbox")
		},
		"Erase a customer": func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "SELECT events.publish('customer', 42, 'CustomerMoved', '{}') FROM generate_series(1, 2)")
			w.doAndCompare("erase", sampleErasure)
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox")
		},
		"Statistics": func(_ *testing.T, w *walkthrough) {
			w.psql(w.take("outbox_drop_statistics"))
		},
		"Keep an audit": func(t *testing.T, w *walkthrough) {
			w.fill("https://example.com", newEndpoint(t, 200).url)
			w.publish(1)
			w.db.Exec(t, backdate)
			w.publish(2)
			w.shell("mkdir -p db/migrations")
			w.do("audit sql")
			w.gooseUp("db/migrations")
			w.shell("outbox audit create", "exists already")
			w.leaveRunning("run")
			eventually(t, w.db, 1, "SELECT count(*) FROM audit.events")
			w.do("backfill", "copied 1 event")
			w.shell("outbox archive", "deleted 1 event")
		},
	})
}

// gooseUp applies the migrations in dir, as a service's own goose does, and redoes the last one.
func (w *walkthrough) gooseUp(dir string) {
	w.t.Helper()
	db := stdlib.OpenDBFromPool(w.db.Pool)
	defer db.Close()
	provider, err := goose.NewProvider(goose.DialectPostgres, db, os.DirFS(filepath.Join(w.folder, dir)))
	if err != nil {
		w.t.Fatal(err)
	}
	_, err = provider.Up(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	_, err = provider.Down(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	_, err = provider.Up(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
}

// timeDependent matches the lines of `outbox status` that end in rates or times of day. Its group
// is the stable beginning of the line.
var timeDependent = regexp.MustCompile(`(?m)^(.* becomes a dead letter |\d.* |billing/\w+ +(?:ok +\d+|fails)).*$`)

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
		return fmt.Errorf("%s prints:\n%s\nwant:\n%s", line, out, sample)
	}
	return nil
}
