// Package traffic counts what a hosted PostgreSQL bills, and what a distant one makes slow: the
// bytes that the server sends, and the round trips. It attributes both to statements.
package traffic

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// These names stand for the traffic that belongs to no statement.
const (
	Login        = "(login)"
	Notification = "(notification)"
)

// Cost is the traffic of one statement, or of all.
type Cost struct {
	Runs       int // executions
	RoundTrips int // A pipeline's round trip counts for its first statement.
	Bytes      int // from the server, without TLS
	Uploaded   int // bytes to the server
}

func (c Cost) plus(other Cost) Cost {
	return Cost{c.Runs + other.Runs, c.RoundTrips + other.RoundTrips, c.Bytes + other.Bytes, c.Uploaded + other.Uploaded}
}

// Meter adds up the traffic of the connections that it relays. It is safe for concurrent use.
type Meter struct {
	// DropNotifications makes the relays lose all notifications while it is true.
	DropNotifications atomic.Bool

	mu    sync.Mutex
	since time.Time
	costs map[string]Cost
}

// NewMeter returns a meter that has counted nothing.
func NewMeter() *Meter {
	m := new(Meter)
	m.Reset()
	return m
}

// Reset begins a new measurement.
func (m *Meter) Reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.since = time.Now()
	m.costs = make(map[string]Cost)
}

// Read returns the traffic since the last reset.
func (m *Meter) Read() Reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Reading{Elapsed: time.Since(m.since), Statements: maps.Clone(m.costs)}
}

func (m *Meter) add(statement string, c Cost) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.costs[statement] = m.costs[statement].plus(c)
}

// Reading is the result of a measurement.
type Reading struct {
	Elapsed time.Duration
	// Statements has the cost of each statement, by its name in sqlc or else by its first word.
	Statements map[string]Cost
}

// Total returns the cost of all statements.
func (r Reading) Total() (total Cost) {
	for _, c := range r.Statements {
		total = total.plus(c)
	}
	return total
}

// GBPerMonth projects the bytes to 30 days.
func (r Reading) GBPerMonth() float64 { return r.monthly(r.Total().Bytes) }

// UploadedGBPerMonth does the same for the bytes to the server.
func (r Reading) UploadedGBPerMonth() float64 { return r.monthly(r.Total().Uploaded) }

func (r Reading) monthly(bytes int) float64 {
	const month = 30 * 24 * time.Hour
	return float64(bytes) / 1e9 * month.Seconds() / r.Elapsed.Seconds()
}

// String returns a table of the statements, the largest first.
func (r Reading) String() string {
	names := slices.SortedFunc(maps.Keys(r.Statements), func(a, b string) int {
		return cmp.Or(cmp.Compare(r.Statements[b].Bytes, r.Statements[a].Bytes), cmp.Compare(a, b))
	})
	var table strings.Builder
	row := func(name string, c Cost) {
		fmt.Fprintf(&table, "\n%-28s %6d %6d %9d", name, c.Runs, c.RoundTrips, c.Bytes)
	}
	fmt.Fprintf(&table, "%-28s %6s %6s %9s", "statement", "runs", "trips", "bytes")
	for _, name := range names {
		row(name, r.Statements[name])
	}
	row("all, in "+r.Elapsed.Round(time.Millisecond).String(), r.Total())
	return table.String()
}
