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

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// TestDocumentedRunbook causes the trouble of each section, follows the section, and checks the
// effect.
func TestDocumentedRunbook(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	steps := printedSteps(t, "docs/operations.md")
	for heading := range deadLetterScenes {
		delete(steps, heading) // TestDocumentedDeadLetters follows these.
	}
	walkThrough(t, steps, map[string]func(*testing.T, *walkthrough){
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
			const status = "outbox status"
			analytics, _ := w.failing(500, "--group", "billing")
			w.publish(2)
			w.eventuallyShows(status, withoutRates(sampleBlockedStatus))
			analytics.status.Store(200)
			w.shell("outbox events retry 4711")
			w.settled(0)
			w.eventuallyShows(status, withoutRates(sampleHealthyStatus))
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
			_, worker := w.failing(500, "--group", "billing")
			w.stop(worker)
			w.asOperator()
			w.do("rename")
			w.do("forget")
			eventually(t, w.db, "billing/reports", "SELECT string_agg(name, ' ') FROM events.outbox_subscriber")
		},
		"A subscription was misspelt": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 200)
			worker := w.twoSinks(analytics, "--group", "billing", "--sink-types", "analytics=InvoicePayed")
			w.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
				VALUES ('order', events.aggregate_id('order', 42), 'InvoicePaid', '1', now() - interval '3 hours')`)
			w.settled(0)
			w.stop(worker)
			w.twoSinks(analytics, "--group", "billing", "--sink-types", "analytics=InvoicePaid")
			w.publish(2)
			w.settled(0)
			analytics.gets(t, "2")
			w.asOperator()
			w.do("resend", "sending 1 event again")
			analytics.gets(t, "2 1")
		},
		"Events wait for a new version": func(t *testing.T, w *walkthrough) {
			worker := startWorker(t, w.db, "--group", "billing", "--sink", "analytics=discard")
			canary := startWorker(t, w.db, "--group", "billing", "--sink", "canary=discard", "--sink-unrelated-subscriber", "canary=analytics")
			canary.stop()
			canary.ends(t)
			w.stop(worker)
			eventually(t, w.db, "billing/canary", "SELECT string_agg(subscriber, ' ') FROM events.outbox_period")
			w.asOperator()
			w.do("forget-standby", "canary")
			eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox_period")
		},
		"One aggregate is stuck": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(500, "--group", "billing")
			w.publish(2)
			w.asOperator()
			w.do("list", "4711", "retrying")
			w.shell("outbox events list --aggregate order/42", "4711", "4712")
			w.do("show", "500")
			analytics.status.Store(200)
			w.do("pass")
			analytics.gets(t, "2")
			w.do("retry")
			analytics.gets(t, "2 1")
		},
		"The service crashes at each start": drillCrashingEvent,
		"A subscriber is behind": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(500, "--group", "billing")
			w.asOperator()
			w.do("list", "4711", "500")
			analytics.status.Store(200)
			w.do("retry")
			w.settled(0)
			w.do("pause")
			w.shell("outbox status", "paused")
			w.do("resume")
			analytics.gets(t, "1")
		},
		"Resend and replay": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 200)
			w.twoSinks(analytics, "--group", "billing")
			w.publish(1)
			w.settled(0)
			w.asOperator()
			w.do("resend")
			w.settled(0)
			w.do("replay")
			analytics.gets(t, "1 1 1")
		},
		"Rebuild a read model": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 200)
			w.twoSinks(analytics, "--group", "billing")
			w.db.Exec(t, "CREATE TABLE totals ()")
			w.publish(1)
			w.settled(0)
			w.fill("billing/totals", "billing/analytics")
			w.do("pause")
			w.publish(2)
			replay := w.take("replay")
			w.shell(replay, "gets 1 event")
			w.shell(replay, "gets 1 event") // The page says that a repetition queues no event twice.
			w.do("TRUNCATE")
			w.do("resume")
			analytics.gets(t, "1 1 2")
		},
		"Withdraw events": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 200)
			w.stop(w.twoSinks(analytics, "--group", "billing"))
			w.db.Exec(t, "SELECT events.publish('order', 42, 'ReminderDue', '1')")
			w.publish(2)
			w.asOperator()
			w.do("--dry-run", "billing/analytics: 1 event")
			action := printedAction(t, w.shell(w.take("pass")))
			w.twoSinks(analytics, "--group", "billing")
			analytics.gets(t, "2")
			w.fill("--action ID", action)
			w.do("retry")
			analytics.gets(t, "2 1")
			w.do("discard", "no events match")
			w.do("resend", "no events match")
			w.settled(0)
		},
		"End a replay": func(t *testing.T, w *walkthrough) {
			analytics := newEndpoint(t, 200)
			w.publish(1)
			worker := w.twoSinks(analytics, "--group", "billing")
			analytics.gets(t, "1")
			w.settled(0)
			w.stop(worker)
			w.asOperator()
			w.shell("outbox subscriber replay billing/analytics --since 1d")
			w.publish(2)
			w.do("pass", "took 1 event out of a replay")
			w.twoSinks(analytics, "--group", "billing")
			analytics.gets(t, "1 2")
			w.settled(0)
		},
		"A receiver refuses everything": func(t *testing.T, w *walkthrough) {
			analytics, _ := w.failing(401, "--group", "billing")
			w.asOperator()
			w.do("list", "401", "; check ")
			analytics.status.Store(200)
			w.do("retry")
			analytics.gets(t, "1")
		},
		"A receiver asks for a pause": func(t *testing.T, w *walkthrough) {
			analytics := newQuota(t, 429, "3600")
			w.twoSinks(&endpoint{url: analytics.url}, "--group", "billing")
			w.publish(1)
			eventually(t, w.db, 1, "SELECT count(*) FROM events.outbox_replica WHERE report ? 'pauses'")
			analytics.usedUp.Store(false)
			w.asOperator()
			w.do("resume", "gets events again")
			analytics.accepts(t, 1)
		},
		"Degraded": func(t *testing.T, w *walkthrough) {
			w.asOperator()
			w.psql(w.take("pg_stat_activity"), w.culprit("BEGIN"))
		},
		"Scheduled events are overdue": func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "SELECT events.schedule('remind-42', now(), 'order', 42, 'PaymentDue', '{}')")
			w.db.Exec(t, "UPDATE events.outbox_scheduled SET due_at = now() - interval '1 hour'")
			w.asOperator()
			w.do("list", "remind-42")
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
	})
}

// TestDocumentedSymptoms checks that the tables of symptoms lead to every entry of both pages.
func TestDocumentedSymptoms(t *testing.T) {
	t.Parallel()
	_, runbook, _ := strings.Cut(manualPage(t, "docs/operations.md"), "\n## Find your symptom\n")
	tables, _, _ := strings.Cut(runbook, "\n## ")
	entries := runbook + manualPage(t, "docs/recovery.md")
	for _, heading := range regexp.MustCompile(`(?m)^##+ (.*)$`).FindAllStringSubmatch(entries, -1) {
		anchor := strings.ReplaceAll(strings.ToLower(heading[1]), " ", "-")
		if anchor != "special-cases" && !strings.Contains(tables, "#"+anchor+")") {
			t.Errorf("no symptom leads to %q", heading[1])
		}
	}
}

func TestDocumentedDeployment(t *testing.T) {
	t.Parallel()
	steps := printedSteps(t, "docs/production.md")
	delete(steps, "In the database") // Its roles have fixed names, and other tests share the server.
	walkThrough(t, steps, map[string]func(*testing.T, *walkthrough){
		"The binary": func(t *testing.T, w *walkthrough) {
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

// TestDocumentedFirstEvent follows the README. `.ci/full install` tries its ways to install.
func TestDocumentedFirstEvent(t *testing.T) {
	t.Parallel()
	const heading = "Use it from any language"
	walkThrough(t, map[string][]string{heading: printedSteps(t, "README.md")[heading]}, map[string]func(*testing.T, *walkthrough){
		heading: func(t *testing.T, w *walkthrough) {
			w.db.Exec(t, "DROP SCHEMA events CASCADE")
			w.do("migrate up")
			w.do("psql")
			receiver := newEndpoint(t, http.StatusOK)
			w.fill("http://localhost:8080/events", receiver.url)
			w.leaveRunning("run")
			receiver.taken.waitFor(t, contains(`"amount"`))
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

// settled waits until the given number of failures is stored, and all other events have
// published_at. The failed events must not have it.
func (w *walkthrough) settled(failures int) {
	w.t.Helper()
	eventually(w.t, w.db, failures, "SELECT count(*) FROM events.outbox_owed")
	eventually(w.t, w.db, 0, unsettledEvents)
	eventually(w.t, w.db, failures, "SELECT count(*) FROM events.outbox_owed w JOIN events.outbox e ON e.id = w.outbox_id WHERE e.published_at IS NULL")
}

// stop ends a worker, and waits until the server has noticed.
func (w *walkthrough) stop(worker *running) {
	w.t.Helper()
	worker.stop()
	worker.ends(w.t)
	awaitNoWorker(w.t, w.db)
}

func awaitNoWorker(t *testing.T, db *pgtest.DB) {
	t.Helper()
	eventually(t, db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'outbox%'")
}

// culprit leaves a session open after some statements, and returns the session's name.
func (w *walkthrough) culprit(sql string) string {
	w.t.Helper()
	if _, err := w.db.Connect(w.t).Exec(w.t.Context(), "SET application_name = '"+w.db.Name+"'; "+sql); err != nil {
		w.t.Fatal(err)
	}
	return w.db.Name
}
