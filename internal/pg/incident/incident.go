// Package incident finds states of the database that hinder workers: a lock, a read-only default, a
// connection limit and invalid indexes. `outbox status`, `outbox doctor`, /readyz and the console
// all take their words and remedies from here, so they cannot disagree.
//
// The queries need no privilege, and answer while the outbox's tables are locked.
package incident

import (
	"context"
	"sync"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/schema"
)

// Kind says what is wrong. The values are those of admin.ProblemKind.
type Kind string

// The kinds of incidents.
const (
	Locked       Kind = "locked"
	ReadOnly     Kind = "read_only"
	Connections  Kind = "connections"
	InvalidIndex Kind = "invalid_index"
)

// Incident is one thing that is wrong with the database. It is also the error of an operation that
// it prevents.
type Incident struct {
	Kind  Kind
	Title string // a sentence without its full stop
	Text  string
	// Remedies has at least one way to end the incident. The first has the fewest side effects.
	Remedies []Remedy
	// StopsAll says that no worker can mark events.
	StopsAll bool
	// BlocksReads says that a lock makes queries of a table in schema events wait.
	BlocksReads bool
}

// Remedy is a command, with the words that lead up to it.
type Remedy struct{ When, Command string }

// Error returns the incident and its first remedy on one line.
func (i *Incident) Error() string {
	first := i.Remedies[0]
	return i.Title + ". " + i.Text + " " + first.When + ": " + first.Command
}

// Workers says which incidents matter to the workers that are connected.
type Workers struct {
	Roles       []string // with which they log in
	Audit       bool     // one of them writes audit.events
	LockedEvent bool     // a row lock may keep one of them from marking an event
}

// Find returns all incidents, the most severe first. It takes a second if there is a lock.
func Find(ctx context.Context, q *eventsdb.Queries, workers Workers) ([]*Incident, error) {
	var found []*Incident
	for _, find := range []func(context.Context, *eventsdb.Queries, Workers) (*Incident, error){
		FindLock, FindReadOnly, findConnectionLimit, findInvalidIndexes,
	} {
		incident, err := find(ctx, q, workers)
		if err != nil {
			return nil, err
		}
		if incident != nil {
			found = append(found, incident)
		}
	}
	return found, nil
}

var tableNames = sync.OnceValue(func() []string {
	expected, _ := schema.Expected() // It is embedded, and a test checks it.
	return expected.Tables()
})

// tables returns the tables that workers and commands use, with their schemas.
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
