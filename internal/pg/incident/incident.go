// Package incident detects database conditions that hinder workers: a long-held lock, a read-only
// default, an exhausted connection limit, and invalid indexes. `outbox status`, `outbox doctor`,
// /readyz and the console all take their descriptions and remedies from here, so they agree.
//
// The queries need no privileges, and work even while the outbox's tables are locked.
package incident

import (
	"context"
	"slices"
	"sync"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Kind classifies an incident. Its values match those of status.ProblemKind.
type Kind string

// The kinds of incidents.
const (
	Locked       Kind = "locked"
	ReadOnly     Kind = "read_only"
	Connections  Kind = "connections"
	InvalidIndex Kind = "invalid_index"
)

// Incident describes one problem with the database and how to resolve it. It implements error, so
// that an operation that the problem prevents can return it.
type Incident struct {
	Kind  Kind
	Title string // a sentence without its full stop
	Text  string
	// Remedies lists at least one way to resolve the incident. The first has the fewest side
	// effects.
	Remedies []Remedy
	// StopsAll is true if no worker can mark events as delivered.
	StopsAll bool
	// BlocksReads is true if a lock blocks even the reads of a table in schema events.
	BlocksReads bool
}

// Remedy is one way to resolve an incident. When is the text that introduces Command.
type Remedy struct{ When, Command string }

// Error returns the incident and its first remedy on one line.
func (i *Incident) Error() string {
	first := i.Remedies[0]
	return i.Title + ". " + i.Text + " " + first.When + ": " + first.Command
}

// Workers describes the connected workers, which determines the incidents that are relevant.
type Workers struct {
	// Roles lists the workers' login roles.
	Roles []string
	// Audit is true if a worker writes to audit.events.
	Audit bool
	// LockedEvent is true if a row lock may be keeping a worker from marking an event.
	LockedEvent bool
}

// Find returns all current incidents, the most severe first. If it sees a lock, it takes
// [LockedAfter] to confirm that the lock persists.
func Find(ctx context.Context, q *eventsdb.Queries, workers Workers) ([]*Incident, error) {
	found := make([]*Incident, 4)
	find := func(i int, one func(context.Context, *eventsdb.Queries, Workers) (*Incident, error)) batch.Step {
		return batch.Into(&found[i], func(ctx context.Context) (*Incident, error) { return one(ctx, q, workers) })
	}
	err := batch.Do(ctx, find(0, FindLock), find(1, FindReadOnly), find(2, findConnectionLimit), find(3, findInvalidIndexes))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(found, func(i *Incident) bool { return i == nil }), nil
}

var tableNames = sync.OnceValue(func() []string {
	expected, _ := schema.Expected() // The list is embedded, and a test checks that it parses.
	return expected.Tables()
})

// tables returns the schema-qualified names of the tables that workers and commands use.
func (w Workers) tables() []string {
	tables := []string{"events.outbox_migrations"}
	for _, name := range tableNames() {
		tables = append(tables, "events."+name)
	}
	if w.Audit {
		tables = append(tables, "audit.events")
	}
	return tables
}
