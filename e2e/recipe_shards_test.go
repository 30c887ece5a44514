package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// publishInvoices publishes $1 events of one aggregate.
const publishInvoices = "SELECT events.publish('invoice', 1, 'InvoicePaid') FROM generate_series(1, $1::int)"

func TestDocumentedShardGoesDown(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	server := pgtest.Cluster(t)
	acme := pgtest.DatabaseOn(t, server)
	globex := pgtest.DatabaseOn(t, pgtest.Cluster(t))
	billing := startShards(t, acme.URL, globex.URL)
	exportsMetrics(billing, `
		outbox_partitions{shard="acme"} 64
		outbox_partitions{shard="globex"} 64
		outbox_pending_events{shard="acme"} 0
		outbox_degraded{shard="acme"} 0`)

	crashWithBacklog(t, server, acme, 3)
	exportsMetrics(billing, `outbox_partitions{shard="acme"} 0`)
	globex.Exec(t, publishInvoices, 2)
	exportsMetrics(billing, `
		outbox_partitions{shard="acme"} 0
		outbox_degraded{shard="acme"} 1
		outbox_settled_events_total{outcome="published",shard="acme"} 0
		outbox_partitions{shard="globex"} 64
		outbox_degraded{shard="globex"} 0
		outbox_settled_events_total{outcome="published",shard="globex"} 2`)
	expect.List(t, "events of acme", handledOn(billing, "acme"), nil, "its server is down")

	expect.NoError(t, server.Resume(t.Context()))
	exportsMetrics(billing, `
		outbox_partitions{shard="acme"} 64
		outbox_degraded{shard="acme"} 0
		outbox_settled_events_total{outcome="published",shard="acme"} 3
		outbox_partitions{shard="globex"} 64
		outbox_listener_reconnects_total{shard="globex"} 0`)
	billing.terminate()
	billing.exitsWith(0)
	expect.List(t, "events of acme", handledOn(billing, "acme"), []string{"1", "2", "3"})
	expect.List(t, "events of globex", handledOn(billing, "globex"), []string{"1", "2"})
}

func TestDocumentedShardIsDownAtTheStart(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	server := pgtest.Cluster(t)
	acme := pgtest.DatabaseOn(t, server)
	acme.Exec(t, publishInvoices, 3)
	expect.NoError(t, server.Halt(t.Context(), temppg.Fast))
	// The program has to migrate this database.
	other := pgtest.Cluster(t)
	billing := startShards(t, acme.URL, other.URL("postgres"))

	billing.prints("… worker failed shard=acme …")
	exportsMetrics(billing, `
		outbox_partitions{shard="acme"} 0
		outbox_running{shard="acme"} 0
		outbox_group_info{group="billing",shard="acme"} 1
		outbox_partitions{shard="globex"} 64`)
	servesLines(billing, "/readyz", "acme: not running\nglobex: ok")
	globex, err := pgx.Connect(t.Context(), other.URL("postgres"))
	expect.NoError(t, err)
	defer globex.Close(t.Context())
	_, err = globex.Exec(t.Context(), publishInvoices, 2)
	expect.NoError(t, err)
	exportsMetrics(billing, `outbox_settled_events_total{outcome="published",shard="globex"} 2`)

	expect.NoError(t, server.Resume(t.Context()))
	exportsMetrics(billing, `
		outbox_partitions{shard="acme"} 64
		outbox_running{shard="acme"} 1
		outbox_settled_events_total{outcome="published",shard="acme"} 3`)

	// A server that is down must not hold up the shutdown.
	expect.NoError(t, other.Halt(t.Context(), temppg.Fast))
	exportsMetrics(billing, `outbox_partitions{shard="globex"} 0`)
	billing.terminate()
	billing.exitsWith(0)
	expect.List(t, "events of acme", handledOn(billing, "acme"), []string{"1", "2", "3"})
	expect.List(t, "events of globex", handledOn(billing, "globex"), []string{"1", "2"})
}

func startShards(t *testing.T, acmeURL, globexURL string) *recipeProcess {
	t.Helper()
	program := buildExample(t, "shards")
	program.Args = append(program.Args, "acme", "globex")
	return startRecipe(t, program, "ACME_URL="+acmeURL, "GLOBEX_URL="+globexURL, "ADDR=127.0.0.1:0")
}

// crashWithBacklog commits n events that no worker can read, and then stops the server. A session
// queues for a lock on the table behind the publisher, and so gets it before any later fetch.
func crashWithBacklog(t *testing.T, server *temppg.Server, db *pgtest.DB, n int) {
	t.Helper()
	tx, err := db.Connect(t).Begin(t.Context())
	expect.NoError(t, err)
	_, err = tx.Exec(t.Context(), publishInvoices, n)
	expect.NoError(t, err)

	blocker := db.Connect(t)
	waits := fmt.Sprintf("SELECT count(*) FROM pg_locks WHERE pid = %d AND NOT granted", blocker.PgConn().PID())
	locked := make(chan error, 1)
	go func() {
		_, err := blocker.Exec(t.Context(), "BEGIN; LOCK TABLE events.outbox")
		locked <- err
	}()
	waitForResult(t, db, waits, "1")
	expect.NoError(t, tx.Commit(t.Context()))
	expect.NoError(t, <-locked)
	// An orderly stop could release the lock while the worker is still connected.
	expect.NoError(t, server.Halt(t.Context(), temppg.Immediate))
}

// exportsMetrics waits until one scrape of examples/shards has all lines of want.
func exportsMetrics(p *recipeProcess, want string) {
	p.t.Helper()
	servesLines(p, "/metrics", want)
}

// servesLines waits until one response of examples/shards has all lines of want.
func servesLines(p *recipeProcess, path, want string) {
	p.t.Helper()
	p.prints("… serving http://…/metrics")
	url := regexp.MustCompile(`serving (\S+)/metrics`).FindStringSubmatch(p.output.String())[1] + path
	pgtest.Eventually(p.t, func() error {
		response, err := http.Get(url)
		expect.NoError(p.t, err)
		defer response.Body.Close()
		expect.MustEqual(p.t, "status of "+path, response.StatusCode, http.StatusOK)
		body, err := io.ReadAll(response.Body)
		expect.NoError(p.t, err)
		exported := strings.Split(string(body), "\n")
		for line := range strings.Lines(strings.TrimSpace(want)) {
			if !slices.Contains(exported, strings.TrimSpace(line)) {
				return fmt.Errorf("%s does not have %s", path, strings.TrimSpace(line))
			}
		}
		return nil
	})
}

// handledOn returns the ids that the handler of a shard has printed, in order.
func handledOn(p *recipeProcess, shard string) (ids []string) {
	for _, match := range regexp.MustCompile(`(?m)^`+shard+`: event (\d+),`).FindAllStringSubmatch(p.output.String(), -1) {
		ids = append(ids, match[1])
	}
	return ids
}
