//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// TestDocumentedRunbook causes the trouble of each section, follows the section, and checks the
// effect.
func TestDocumentedRunbook(t *testing.T) {
	t.Parallel()
	walkThrough(t, printedSteps(t, "docs/operations.md"), map[string]func(*testing.T, *walkthrough){
		"Operations": func(t *testing.T, w *walkthrough) {
			worker := w.twoSinks(newEndpoint(t, 500), "--admin-addr", "127.0.0.1:0")
			w.fill("localhost:9090", regexp.MustCompile(`"address":"([^"]+)"`).FindStringSubmatch(worker.stderr.String())[1])
			w.asOperator()
			w.do("status", "analytics")
			// Other tests share the server.
			w.shell(w.take("doctor")+" || test $? = 1", "a worker delivers")
			tail := w.leaveRunning("tail")
			pgtest.Eventually(t, func() error { // tail does not say when it has begun
				insert(t, w.db, 1)
				if !strings.Contains(tail.String(), "InvoicePaid") {
					return fmt.Errorf("tail shows no failure: %s", tail)
				}
				return nil
			})
			w.do("curl", `"ready"`)
		},
		"Reading the status": func(t *testing.T, w *walkthrough) {
			samples := printedSamples(t, "docs/operations.md", "Reading the status")
			status := w.take("status")
			analytics, _ := w.failing(500, "--group", "billing")
			w.publish(2)
			w.eventuallyShows(status, withoutRates(samples[1]))
			analytics.status.Store(200)
			w.shell("outbox events retry 4711")
			w.settled(0)
			w.eventuallyShows(status, withoutRates(samples[0]))
		},
		"Backlog grows": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.asOperator()
			w.do("list", "4711")
		},
		"Nobody delivers": func(t *testing.T, w *walkthrough) {
			_, other := w.db.AsRole(t)
			pid := other.Connect(t).PgConn().PID()
			w.fill("4711", fmt.Sprint(pid))
			w.asOperator()
			w.psql(w.take("pg_terminate_backend"))
			eventually(t, w.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid)
		},
		"A group is down": func(t *testing.T, w *walkthrough) {
			w.stop(w.twoSinks(newEndpoint(t, 200), "--group", "search"))
			w.publish(1)
			w.asOperator()
			w.do("list", "HOLDS BACK", "search")
			w.do("forget")
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox_group")
		},
		"A subscriber is missing": func(t *testing.T, w *walkthrough) {
			_, worker := w.failing(500)
			w.stop(worker)
			w.asOperator()
			w.do("rename")
			w.do("forget")
			eventually(t, w.db, "reports", "SELECT string_agg(name, ' ') FROM events.outbox_subscriber")
		},
		"Events wait for a new release": func(t *testing.T, w *walkthrough) {
			worker := startWorker(t, w.db, "--sink", "analytics=discard")
			canary := startWorker(t, w.db, "--sink", "canary=discard")
			canary.stop()
			canary.ends(t)
			w.stop(worker)
			eventually(t, w.db, "canary", "SELECT string_agg(subscriber, ' ') FROM events.outbox_period")
			w.asOperator()
			w.do("forget-standby", "canary")
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox_period")
		},
		"One aggregate is stuck": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(500)
			w.publish(2)
			w.asOperator()
			w.do("list", "4711", "4712")
			w.do("show", "500")
			analytics.status.Store(200)
			w.do("pass")
			analytics.gets(t, "2")
			w.do("retry")
			analytics.gets(t, "2 1")
		},
		"The service crashes at each start": drillCrashingEvent,
		"A subscriber is behind": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(500)
			w.asOperator()
			w.do("list", "4711", "500")
			analytics.status.Store(200)
			w.do("retry")
			w.settled(0)
			w.do("pause")
			w.shell("outbox status", "paused")
			w.do("resume")
			w.do("resend")
			w.settled(0)
			w.do("replay")
			analytics.gets(t, "1 1 1")
		},
		"A receiver refuses everything": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(401)
			w.asOperator()
			w.do("list", "401", "; check ")
			analytics.status.Store(200)
			w.do("retry")
			analytics.gets(t, "1")
		},
		"Degraded": func(t *testing.T, w *walkthrough) {
			w.asOperator()
			w.psql(w.take("pg_stat_activity"), w.culprit("BEGIN"))
		},
		"Locked table": func(t *testing.T, w *walkthrough) {
			w.asOperator()
			w.psql(w.take("pg_locks"), w.culprit("BEGIN; LOCK events.outbox"), "AccessExclusiveLock", "(1 row)")
		},
		"Dead letters": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.publish(2)
			makeDeadLetters(t, w.db, "no such invoice", 4711, 4712)
			w.asOperator()
			w.do("list", "4711", "4712")
			w.do("show", "no such invoice")
			w.do("discard")
			w.do("retry")
			eventually(t, w.db, "4712 t", "SELECT string_agg(concat(id, ' ', isfinite(next_retry_at)), ',') FROM events.outbox")
		},
		"Scheduled events are overdue": func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "SELECT events.schedule('remind-42', now(), 'order', 42, 'PaymentDue', '{}')")
			w.db.Exec(t, "UPDATE events.outbox_scheduled SET due_at = now() - interval '1 hour'")
			w.asOperator()
			w.do("list", "remind-42")
		},
		"Putting an event back": func(t *testing.T, w *walkthrough) {
			load := w.take(`\copy`) + "\n"
			whole := w.take("INSERT")
			part := w.take("outbox_owed")
			cut := w.take("zcat")
			null := w.take("BEGIN")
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
			putBack(discard, load+whole)
			// The file may have been saved on Windows.
			putBack(`sed -i.old "s/$/$(printf '\r')/" discarded.ndjson && `+discard, load+whole)
			putBack("outbox dead discard 4711", strings.Replace(whole, "FROM kept", "FROM events.outbox_discarded", 1))
			w.db.Exec(t, "UPDATE events.outbox SET payload = 'null'")
			putBack(discard, load+null)

			w.db.Exec(t, "TRUNCATE events.outbox CASCADE; SELECT setval('events.outbox_id_seq', 4710)")
			analytics, _ := w.failing(422)
			w.shell(discard + ` --subscriber analytics && printf '{"id": 47' >> discarded.ndjson`)
			w.shell(cut)
			w.psql(strings.Replace(load, "discarded.ndjson", "whole.ndjson", 1)+part, "INSERT 0 1")
			analytics.status.Store(200)
			w.shell("outbox dead retry 4711")
			analytics.gets(t, "1")
		},
		"Table too large": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '31 days'")
			w.asOperator()
			w.do("--dry-run", "1 event")
			w.do("--to")
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox")
			w.url = w.db.URL
			w.psql(w.take("REINDEX"), "kB", "REINDEX")
		},
		"Restoring": func(t *testing.T, w *walkthrough) {
			_, worker := w.failing(500)
			w.stop(worker)
			w.fill("postgres://staging-db/billing", `"$DATABASE_URL"`)
			w.fill("billing", w.db.Name)
			w.db.Pool.Reset() // the command refuses while others are connected
			eventually(t, pgtest.EmptyDatabase(t), 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1", w.db.Name)
			w.do("reset-copy")
			w.settled(0)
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
		"Ids above the sequence": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "SELECT setval('events.outbox_id_seq', 4710)")
			w.do("migrate up")
			w.publish(2) // would get the id 4711 again
		},
		"Misspelt envelopes": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 500)
			w.twoSinks(analytics)
			w.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				VALUES ('order', gen_random_uuid(), 'InvoicePaid', '{"version": 2, "dtaa": 7, "metadata": {"publisher": "shop"}}')`)
			w.settled(1)
			w.psql(w.take("UPDATE"), "UPDATE 1")
			eventually(t, w.db, `{"data": 7, "version": 2, "metadata": {"publisher": "shop"}}`, "SELECT payload::text FROM events.outbox")
			analytics.status.Store(200)
			w.shell("outbox events retry 4711")
			analytics.gets(t, "7")
		},
		"Damaged schema": func(t *testing.T, w *walkthrough) {
			w.publish(1)
			w.db.Exec(t, "DROP INDEX events.outbox_unpublished_idx")
			w.shell(w.take("migrate status")+" || test $? = 1", "outbox_unpublished_idx")
			w.do("migrate up", "outbox_unpublished_idx")

			w.psql(w.take("outbox_new"))
			w.shell("outbox migrate up")
			w.db.Exec(t, "DROP TABLE events.outbox_old")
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

			w.db.Exec(t, "DROP TABLE events.outbox CASCADE")
			w.do("DROP SCHEMA")
			w.do("migrate up")
			w.publish(4)
		},
	})
}

func TestDocumentedDeployment(t *testing.T) {
	t.Parallel()
	walkThrough(t, printedSteps(t, "docs/deployment.md"), map[string]func(*testing.T, *walkthrough){
		"Deployment": func(t *testing.T, w *walkthrough) {
			to := newEndpoint(t, 200)
			w.fill("https://example.com", to.url)
			w.take("export DATABASE_URL=") // the walkthrough sets its own
			w.do("migrate up")
			w.leaveRunning("run")
			w.publish(1)
			to.gets(t, "1")
			w.do("status", "webhook")
		},
		"Sinks": func(t *testing.T, w *walkthrough) {
			mail := newEndpoint(t, 200)
			w.fill("https://example.com", mail.url)
			w.db.Exec(t, "SELECT events.publish('order', 42, 'OrderPlaced', '0')")
			w.publish(1)
			w.leaveRunning("run").waitFor(t, contains(`"type":"OrderPlaced"`))
			mail.gets(t, "1")
		},
	})
}

// TestDocumentedFirstEvent follows the README. `make test/modules` tries its ways to install.
func TestDocumentedFirstEvent(t *testing.T) {
	t.Parallel()
	const heading = "Use it from any language"
	walkThrough(t, map[string][]string{heading: printedSteps(t, "README.md")[heading]}, map[string]func(*testing.T, *walkthrough){
		heading: func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "DROP SCHEMA events CASCADE")
			w.do("migrate up")
			w.do("psql")
			w.leaveRunning("run").waitFor(t, contains(`"amount"`))
		},
	})
}

// endpoint is a webhook's receiver. It notes the bodies that it answers with 200.
type endpoint struct {
	url    string
	status atomic.Int32
	taken  *output
}

func newEndpoint(t *testing.T, status int32) *endpoint {
	return newEndpointWithMessage(t, status, "")
}

// sampleMessage is the receiver's error message in the manual's sample output.
const sampleMessage = "no such invoice"

// newEndpointWithMessage returns an endpoint whose error responses have message as their body.
func newEndpointWithMessage(t *testing.T, status int32, message string) *endpoint {
	e := &endpoint{taken: newOutput()}
	e.status.Store(status)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status := int(e.status.Load())
		if body, err := io.ReadAll(r.Body); err == nil && status == http.StatusOK {
			fmt.Fprintf(e.taken, "%s ", body)
		}
		w.WriteHeader(status)
		if status >= http.StatusBadRequest {
			fmt.Fprint(w, message)
		}
	}))
	t.Cleanup(server.Close)
	e.url = server.URL
	return e
}

// gets waits until the endpoint has taken exactly these bodies.
func (e *endpoint) gets(t *testing.T, bodies string) {
	t.Helper()
	e.taken.waitFor(t, func(text string) bool { return text == bodies+" " })
}

// publish commits an event of order 42 whose data is n.
func (w *walkthrough) publish(n int) {
	w.t.Helper()
	w.db.Exec(w.t, "SELECT events.publish('order', 42, 'InvoicePaid', to_jsonb($1::int))", n)
}

// twoSinks starts a worker with the runbook's subscribers, and waits until they are registered.
func (w *walkthrough) twoSinks(analytics *endpoint, args ...string) *running {
	w.t.Helper()
	worker := startWorker(w.t, w.db, append(args, "--sink", "analytics="+analytics.url, "--sink", "receipts=discard")...)
	eventually(w.t, w.db, 2, "SELECT count(*) FROM events.outbox_subscriber")
	return worker
}

// failing lets the subscriber analytics fail event 4711 with a status. args go to the worker.
func (w *walkthrough) failing(status int32, args ...string) (*endpoint, *running) {
	w.t.Helper()
	analytics := newEndpointWithMessage(w.t, status, sampleMessage)
	worker := w.twoSinks(analytics, args...)
	w.publish(1)
	w.settled(1)
	return analytics, worker
}

// settled waits until all events have published_at, and the given number of failures is stored.
func (w *walkthrough) settled(failures int) {
	w.t.Helper()
	eventually(w.t, w.db, 0, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL")
	eventually(w.t, w.db, failures, "SELECT count(*) FROM events.outbox_owed")
}

// stop ends a worker, and waits until the server has noticed.
func (w *walkthrough) stop(worker *running) {
	w.t.Helper()
	worker.stop()
	worker.ends(w.t)
	eventually(w.t, w.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'outbox%'")
}

// culprit leaves a session open after some statements, and returns the session's name.
func (w *walkthrough) culprit(sql string) string {
	w.t.Helper()
	if _, err := w.db.Connect(w.t).Exec(w.t.Context(), "SET application_name = '"+w.db.Name+"'; "+sql); err != nil {
		w.t.Fatal(err)
	}
	return w.db.Name
}
