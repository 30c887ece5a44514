//go:build unix

package main

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const tenantsPage = "docs/recipes/tenants.md"

func TestDocumentedShardWithTheBinary(t *testing.T) {
	t.Parallel()
	w := walkthroughOn(t, pgtest.EmptyDatabase(t))
	w.steps = printedSteps(t, tenantsPage)["A database per tenant or shard"]
	receiver := newEndpoint(t, http.StatusOK)
	w.url = "" // Only the page's own assignment names the database.
	w.fill(`DATABASE_URL="$ACME_URL"`, "env DATABASE_URL='"+w.db.URL+"'")
	w.fill("https://example.com/events", receiver.url)
	w.fill(":9091", ":0")
	w.do("migrate up")
	w.leaveRunning("outbox run").waitFor(t, contains(`"ready"`))
	w.publish(1)
	receiver.gets(t, "1")
	expect.List(t, "steps that have not run", w.steps, nil)
}

// tenantMove runs the page's script for the tenant acme, as a viewer.
type tenantMove struct {
	*walkthrough
	script string
}

func newTenantMove(t *testing.T) tenantMove {
	t.Helper()
	w := newWalkthrough(t, pgtest.Database(t))
	role, viewer := w.db.AsRole(t)
	w.db.Exec(t, grantsOf(t, "viewer", role))
	w.url = viewer.URL
	steps := printedSteps(t, tenantsPage)["Special cases"]
	expect.MustEqual(t, "code blocks", len(steps), 1)
	return tenantMove{w, steps[0]}
}

// publishFor publishes an event of the tenant's only invoice.
func (m tenantMove) publishFor(tenant string) {
	m.t.Helper()
	m.db.Exec(m.t, `SELECT events.publish('invoice', $1::text || ':1', 'InvoicePaid', '1',
		attributes => jsonb_build_object('tenant', $1::text))`, tenant)
}

var psqlRow = regexp.MustCompile(`(?m)^(.*)\|(.*)$`)

// shows checks the script's rows. Each is "ID STATE", or the key of a scheduled event.
func (m tenantMove) shows(want ...string) {
	m.t.Helper()
	var got []string
	for _, row := range psqlRow.FindAllStringSubmatch(m.psql("\\pset format unaligned\n\\pset tuples_only\n"+m.script), -1) {
		text, _, _ := strings.Cut(row[1]+" "+row[2], " 2999-")
		got = append(got, strings.TrimSpace(text))
	}
	expect.List(m.t, "rows", got, want)
}

func (m tenantMove) operate(args ...string) {
	m.t.Helper()
	o := outboxOn(m.t, m.db, args...)
	expect.MustEqual(m.t, fmt.Sprint("exit code of ", args), o.code, 0, o.stderr)
}

// deliver runs a group until it has nothing to do.
func (m tenantMove) deliver(group string, sinks ...string) {
	m.t.Helper()
	args := []string{"run", "--once", "--group=" + group}
	for _, sink := range sinks {
		args = append(args, "--sink", sink)
	}
	m.operate(args...)
}

func TestDocumentedTenantMove(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, scenario := range map[string]func(*testing.T, tenantMove){
		"pending, and a group that is down": func(_ *testing.T, m tenantMove) {
			m.deliver("billing", "receipts=discard")
			m.deliver("mail", "mail=discard")
			m.publishFor("acme")
			m.publishFor("globex")
			m.shows("4711 pending")
			m.deliver("billing", "receipts=discard")
			m.shows("4711 waiting")
			m.deliver("mail", "mail=discard")
			m.publishFor("globex")
			m.shows()
		},
		"retrying and held": func(t *testing.T, m tenantMove) {
			analytics := newEndpoint(t, http.StatusInternalServerError)
			worker := m.twoSinks(analytics, "--group", "billing")
			m.publishFor("acme")
			m.settled(1)
			m.publishFor("acme")
			eventually(t, m.db, 1, `SELECT count(*) FROM events.outbox_mark
				WHERE subscriber = 'billing/receipts' AND get_bit(bits, 4712 & 1023) = 1`)
			m.stop(worker)
			m.shows("4711 retrying", "4712 held")
			analytics.status.Store(http.StatusOK)
			m.operate("events", "retry", "4711", "--yes")
			m.deliver("billing", "analytics="+analytics.url, "receipts=discard")
			m.shows()
		},
		"dead": func(t *testing.T, m tenantMove) {
			m.twoSinks(newEndpoint(t, http.StatusUnprocessableEntity), "--group", "billing")
			m.publishFor("acme")
			m.settled(1)
			m.publishFor("globex")
			m.settled(2)
			m.shows("4711 dead")
			m.operate("dead", "discard", "4711", "--yes")
			m.settled(1) // The worker's next review sets published_at.
			m.shows()
		},
		"paused subscriber": func(_ *testing.T, m tenantMove) {
			m.deliver("billing", "analytics=discard", "receipts=discard")
			m.operate("pause", "billing/analytics")
			m.publishFor("acme")
			m.deliver("billing", "analytics=discard", "receipts=discard")
			m.shows("4711 waiting")
			m.operate("resume", "billing/analytics")
			m.deliver("billing", "analytics=discard", "receipts=discard")
			m.shows()
		},
		"missing subscriber": func(t *testing.T, m tenantMove) {
			m.deliver("billing", "analytics=discard", "receipts=discard")
			worker := startWorker(t, m.db, "--group", "billing", "--sink", "receipts=discard")
			eventually(t, m.db, 1, "SELECT count(*) FROM events.outbox_subscriber WHERE missing_since IS NOT NULL")
			m.publishFor("acme")
			eventually(t, m.db, 1, "SELECT count(*) FROM events.outbox_mark WHERE subscriber = 'billing/receipts'")
			m.stop(worker)
			m.shows("4711 waiting")
		},
		"only status reports the wait for a new version": func(t *testing.T, m tenantMove) {
			m.deliver("billing", "analytics=discard", "receipts=discard")
			startWorker(t, m.db, "--group=billing", "--sink", "analytics=discard", "--sink", "receipts=discard",
				"--sink-types", "analytics=OrderPaid")
			m.publishFor("acme")
			m.settled(0)
			m.shows()
			m.shell("outbox status", "1 event waits for a new version of billing/analytics")
		},
		"scheduled": func(t *testing.T, m tenantMove) {
			m.db.Exec(t, `SELECT events.schedule('remind/' || tenant, '2999-06-01', 'invoice', tenant || ':1', 'InvoiceDue',
				attributes => jsonb_build_object('tenant', tenant)) FROM unnest(ARRAY['acme', 'globex']) AS tenant`)
			m.shows("remind/acme")
			m.operate("scheduled", "cancel", "remind/acme", "--yes")
			m.shows()
		},
		"no attribute": func(t *testing.T, m tenantMove) {
			m.publish(1)
			m.db.Exec(t, "SELECT events.schedule('remind/1', '2999-06-01', 'invoice', 1, 'InvoiceDue')")
			m.shows("remind/1", "4711 pending")
		},
		"behind another tenant's backlog": func(t *testing.T, m tenantMove) {
			m.deliver("billing", "receipts=discard")
			m.db.Exec(t, `SELECT events.publish('invoice', 'globex:' || n, 'InvoicePaid', attributes => '{"tenant": "globex"}')
				FROM generate_series(1, 60000) AS n`)
			m.publishFor("acme")
			m.shows("incomplete")
			m.deliver("billing", "receipts=discard")
			m.shows()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, newTenantMove(t))
		})
	}
}
