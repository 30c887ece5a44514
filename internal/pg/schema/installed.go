package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrUnfinished means that the goose script from version 0 has committed only some of its parts.
var ErrUnfinished = errors.New("the goose migration that creates the outbox has not finished: if it has failed, run `goose up` again")

// Installed describes the schema that a database has.
type Installed struct {
	Version int32
	// ForeignTool is true if another migration tool owns the schema. `outbox migrate up` repairs
	// such a schema, but refuses to upgrade it.
	ForeignTool bool
}

// ReadInstalled describes the database's schema. It fails if there is none.
func ReadInstalled(ctx context.Context, q *eventsdb.Queries) (Installed, error) {
	row, err := q.InstalledSchema(ctx)
	return Installed(row), err
}

// UpgradeCommand returns the command that upgrades the schema, or prints the SQL for that.
func (i Installed) UpgradeCommand() string {
	if i.ForeignTool {
		return fmt.Sprintf("outbox migrate sql --from %d", i.Version)
	}
	return "outbox migrate up"
}

// UpgradeAdvice returns a clause that tells the user how to upgrade the schema.
func (i Installed) UpgradeAdvice() string {
	advice := "run `" + i.UpgradeCommand() + "`"
	if i.ForeignTool {
		advice += ", and apply its output with your migration tool (for goose, add --format goose)"
	}
	return advice
}
