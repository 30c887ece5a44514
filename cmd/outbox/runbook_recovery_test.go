//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// TestDocumentedRecovery causes the incident of each section, follows the section, and checks the
// effect.
func TestDocumentedRecovery(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	walkThrough(t, printedSteps(t, "docs/recovery.md"), map[string]func(*testing.T, *walkthrough){
		"Locked table": func(t *testing.T, w *walkthrough) {
			w.asOperator()
			w.psql(w.take("pg_locks"), w.culprit("BEGIN; LOCK events.outbox"), "AccessExclusiveLock", "(1 row)")
		},
		"Table too large": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '31 days'")
			w.asOperator()
			w.shell("outbox archive --dry-run", "1 event")
			w.shell("outbox archive --to outbox.ndjson.gz")
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox")
			w.url = w.db.URL
			w.psql(w.take("REINDEX"), "kB", "REINDEX")
		},
		"A copy for testing": func(t *testing.T, w *walkthrough) {
			_, worker := w.failing(500)
			w.stop(worker)
			w.fill("postgres://staging-db/billing", `"$DATABASE_URL"`)
			w.fill("billing", w.db.Name)
			w.db.Pool.Reset() // the command refuses while others are connected
			eventually(t, pgtest.EmptyDatabase(t), 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1", w.db.Name)
			w.do("reset-copy")
			w.settled(0)
		},
		"Putting an event back": func(t *testing.T, w *walkthrough) {
			resend := w.take("resend")
			view := w.take("outbox_discarded") + "\n"
			load := w.take(`\copy`) + "\n"
			restore := w.take("BEGIN")
			retry := w.take("retry")
			cut := w.take("zcat")
			const discard = "outbox dead discard 4711 --to discarded.ndjson"
			const rows = "SELECT coalesce(jsonb_agg(o)::text, '') FROM events.outbox o"
			putBack := func(discard, script string) {
				t.Helper()
				before := query[string](t, w.db, rows)
				w.shell(discard)
				w.psql(script, "INSERT 0 1")
				eventually(t, w.db, before, rows)
			}
			w.publish(1)
			makeDeadLetters(t, w.db, "no such invoice", 4711)
			putBack(discard, load+restore)
			// The file may have been saved on Windows.
			putBack(`sed -i.old "s/$/$(printf '\r')/" discarded.ndjson && `+discard, load+restore)
			putBack(`printf '\n \t\r\n' >> discarded.ndjson && `+discard, load+restore) // blank lines
			// An editor can add a byte order mark, and joining two files puts one in the middle.
			const addMark = `{ printf '\357\273\277'; cat discarded.ndjson; } > marked && `
			putBack(addMark+"cat marked marked > discarded.ndjson && "+discard, load+restore)
			putBack(`printf '\357\273\277\r\n\302\240\n' > discarded.ndjson && `+discard, load+restore)
			putBack("outbox dead discard 4711", view+restore)
			w.db.Exec(t, "UPDATE events.outbox SET payload = 'null'")
			putBack(discard, load+restore)

			// A worker has taken over since the discard, so the dead letter becomes its
			// subscriber's.
			const run = "outbox run --once --sink mail=stdout"
			w.shell(discard + " && " + run)
			w.psql(load + restore)
			w.shell(run, `"delivered":0`)
			eventually(t, w.db, "mail: no such invoice", `SELECT string_agg(subscriber || ': ' || last_error, ', ')
				FROM events.outbox_failures WHERE dead AND published_at IS NULL`)
			w.shell(retry+" && "+run, `"delivered":1`)
			awaitNoWorker(t, w.db)
			w.shell("outbox group forget ''")

			w.db.Exec(t, "TRUNCATE events.outbox CASCADE; SELECT setval('events.outbox_id_seq', 4710)")
			analytics, _ := w.failing(422, "--group", "billing")
			w.shell(discard + ` --subscriber billing/analytics && printf '{"id": 47' >> discarded.ndjson`)
			w.shell(cut)
			w.psql(strings.Replace(load, "discarded.ndjson", "whole.ndjson", 1)+restore, "INSERT 0 1")
			analytics.status.Store(200)
			w.shell(retry)
			analytics.gets(t, "1")
			w.settled(0)
			w.shell(resend, "no subscriber lacks them")
			w.shell(resend + " --subscriber billing/analytics")
			analytics.gets(t, "1 1")
		},
		"Emptying the outbox": func(t *testing.T, w *walkthrough) {
			analytics, worker := w.failing(500)
			w.stop(worker)
			w.psql(w.take("TRUNCATE"))
			analytics.status.Store(200)
			w.publish(2)
			w.twoSinks(analytics)
			analytics.gets(t, "2")
		},
		"Damaged schema": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "DROP INDEX events.outbox_unpublished_idx")
			w.shell(w.take("migrate status")+" || test $? = 1", "outbox_unpublished_idx")
			w.do("migrate up", "outbox_unpublished_idx")
		},
		"Swapping the table": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.psql(w.take("outbox_new"))
			w.shell("outbox migrate up")
			w.db.Exec(t, "DROP TABLE events.outbox_old")
			w.publish(2)
			eventually(t, w.db, "12", "SELECT string_agg(payload ->> 'data', '' ORDER BY id) FROM events.outbox")
		},
		"Restoring only the table": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.publish(2)
			w.shell(`pg_dump -Fc -f backup.dump "$DATABASE_URL"`)
			w.db.Exec(t, "CREATE TABLE meta AS TABLE events.outbox_meta; DROP SCHEMA events CASCADE")
			w.do("migrate up")
			w.do("DELETE FROM")
			w.do("pg_restore")
			w.do("migrate up")
			eventually(t, w.db, "1", "SELECT count(*)::text FROM meta JOIN events.outbox_meta USING (namespace)")
			w.publish(3)
			eventually(t, w.db, "123", "SELECT string_agg(payload ->> 'data', '' ORDER BY id) FROM events.outbox")
		},
		"The table is lost": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "DROP TABLE events.outbox CASCADE")
			w.do("DROP SCHEMA")
			w.do("migrate up")
			w.publish(2)
		},
	})
}
