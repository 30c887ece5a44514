package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// PostgreSQL describes an object from the current catalog rather than the statement's snapshot.
	// A concurrent DROP then causes "cache lookup failed" with this SQLSTATE, and Read tries again.
	internalError = "XX000"
	readTries     = 3
)

// Read returns the outbox's functions, and the objects of the given tables in schema events. It
// also returns the sequence of events.outbox.id, or the zero value if there is none.
func Read(ctx context.Context, conn *pgx.Conn, tables []string) (actual []Object, sequence eventsdb.IDSequenceRow, err error) {
	// The three statements share one transaction, for which the search path is cleared.
	clearPath := func(q *eventsdb.Queries) error {
		_, err := q.ClearSearchPath(ctx)
		return err
	}
	readObjects := func(q *eventsdb.Queries) (err error) {
		actual, err = q.SchemaObjects(ctx, tables)
		return err
	}
	readSequence := func(q *eventsdb.Queries) (err error) {
		sequence, err = q.IDSequence(ctx)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	}
	for range readTries {
		err = pgsession.Together(ctx, conn, clearPath, readObjects, readSequence)
		if errtext.SQLState(err) != internalError {
			break
		}
	}
	if err != nil {
		return nil, sequence, fmt.Errorf("read the objects of the schema: %w", err)
	}
	return actual, sequence, nil
}
