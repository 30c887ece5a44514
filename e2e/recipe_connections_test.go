package e2e_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// connectionRow is a table row of docs/connections.md.
type connectionRow struct {
	label   string
	numbers [3]int
}

// connectionTable returns the rows of the table that gives the connections of each process.
func connectionTable(t *testing.T) (rows []connectionRow) {
	t.Helper()
	const heading = "Connections of each process"
	page, err := os.ReadFile("../docs/connections.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, cells := range regexp.MustCompile(`\| (.+) \| (\d+) \| (\d+) \| (\d+) \|`).FindAllStringSubmatch(section, -1) {
		row := connectionRow{label: cells[1]}
		for i, cell := range cells[2:] {
			row.numbers[i], err = strconv.Atoi(cell)
			if err != nil {
				t.Fatal(err)
			}
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		t.Fatalf("no table under %q", heading)
	}
	return rows
}

// TestDocumentedConnections starts one worker of each kind, and counts the sessions that it adds.
func TestDocumentedConnections(t *testing.T) {
	withoutPooler(t, "it counts the pool's connections on the server")
	t.Parallel()
	const query = `SELECT substring(application_name FROM '^outbox/\w+') AS session, count(*)
		FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'outbox/%'
		GROUP BY session ORDER BY session`
	rows := connectionTable(t)
	db := pgtest.Database(t)
	var dedicated, pool int
	add := func(row connectionRow, kind string, cfg outbox.Config) {
		t.Helper()
		if !strings.Contains(row.label, kind) {
			t.Fatalf("the row %q is not about %q", row.label, kind)
		}
		cfg.DatabaseURL = db.URL
		_, handler := collect()
		startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		dedicated += row.numbers[0]
		pool += row.numbers[1]
		waitForResult(t, db, fmt.Sprintf(`SELECT sum(count) FILTER (WHERE session <> 'outbox/pool'),
			sum(count) FILTER (WHERE session = 'outbox/pool') <= %d FROM (%s) AS sessions`, pool, query),
			fmt.Sprintf("%d | t", dedicated))
	}
	add(rows[0], "leader", outbox.Config{Group: "shop"})
	add(rows[1], "further replica", outbox.Config{Group: "shop"})
	waitForResult(t, db, query, "outbox/gate | 1\noutbox/listener | 2\noutbox/owner | 2\noutbox/pool | …")
	add(rows[2], "standby", outbox.Config{Group: "shop", Setup: "the next release"})
	// Without a pooler in between, pg_stat_activity shows each of the worker's client connections.
	add(rows[3], "--pooled", outbox.Config{Group: "relay", Pooled: true})
}

// countedConn calls closed whenever the connection is closed.
type countedConn struct {
	net.Conn
	closed func()
}

func (c *countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

// TestDocumentedConnectionsOfAMigration counts in the client, because the peak is too short for
// samples of pg_stat_activity.
func TestDocumentedConnectionsOfAMigration(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var open, peak int
	count := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		open += change
		peak = max(peak, open)
	}
	config := pgtest.EmptyDatabase(t).Pool.Config().ConnConfig
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		count(1)
		return &countedConn{Conn: conn, closed: sync.OnceFunc(func() { count(-1) })}, nil
	}
	if err := migrations.Up(t.Context(), config, nil); err != nil {
		t.Fatal(err)
	}
	rows := connectionTable(t)
	if row := rows[len(rows)-1]; peak != row.numbers[2] {
		t.Errorf("the peak is %d connections, but the page has %v", peak, row)
	}
}

func TestDocumentedConnectionSums(t *testing.T) {
	t.Parallel()
	processes := connectionTable(t)
	for _, row := range processes {
		if row.numbers[0]+row.numbers[1] != row.numbers[2] {
			t.Errorf("wrong total: %v", row)
		}
	}
}
