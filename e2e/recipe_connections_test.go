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
	"github.com/outbox/outbox/internal/testrig/documented"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// connectionRow is a table row of docs/connections.md.
type connectionRow struct {
	label   string
	numbers [3]int
}

// connectionTable returns a section of docs/connections.md, and its rows of three numbers.
func connectionTable(t *testing.T, heading string) (section string, rows []connectionRow) {
	t.Helper()
	page, err := os.ReadFile("../docs/connections.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ = strings.Cut(string(page), "\n### "+heading+"\n")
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
	return section, rows
}

// TestDocumentedConnections starts one worker of each kind, and counts the sessions that it adds.
func TestDocumentedConnections(t *testing.T) {
	t.Parallel()
	page := documented.Code(t, "../docs/connections.md")["Counting connections"]
	query := strings.TrimSuffix(page["sql"], ";\n")
	_, rows := connectionTable(t, "Connections of each process")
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
	waitForResult(t, db, query, page["text"])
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
	_, rows := connectionTable(t, "Connections of each process")
	if row := rows[len(rows)-1]; peak != row.numbers[2] {
		t.Errorf("the peak is %d connections, but the page has %v", peak, row)
	}
}

func TestDocumentedConnectionSums(t *testing.T) {
	t.Parallel()
	_, processes := connectionTable(t, "Connections of each process")
	for _, row := range processes {
		if row.numbers[0]+row.numbers[1] != row.numbers[2] {
			t.Errorf("wrong total: %v", row)
		}
	}
	section, parts := connectionTable(t, "A worked example")
	peak := 0
	for _, row := range parts {
		if row.numbers[0]*row.numbers[1] != row.numbers[2] {
			t.Errorf("wrong product: %v", row)
		}
		peak += row.numbers[2]
	}
	if !strings.Contains(section, fmt.Sprintf("**%d**", peak)) {
		t.Errorf("the page does not show the peak of %d", peak)
	}
}
