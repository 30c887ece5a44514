package roster

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// pipelined calls do for each item, and stops at the first error. Each round trip carries the next
// statement of every call, in the order of items, so all take as many round trips as the longest.
// The calls take turns and never run concurrently. They must reach tx only through their Queries.
func pipelined[T any](ctx context.Context, tx pgx.Tx, items []T, do func(*eventsdb.Queries, T) error) error {
	var calls []*call
	for _, item := range items {
		c := &call{}
		resume, stop := iter.Pull(func(pause func(struct{}) bool) {
			c.pause = pause
			c.err = do(eventsdb.New(pgsession.QueryFunc(c.query)), item)
			c.ended = true
		})
		defer stop()
		c.resume = resume
		c.resume()
		if c.err != nil {
			return c.err
		}
		calls = append(calls, c)
	}
	for {
		calls = slices.DeleteFunc(calls, func(c *call) bool { return c.ended })
		if len(calls) == 0 {
			return nil
		}
		pipeline := tx.Conn().PgConn().StartPipeline(ctx)
		err := exchange(ctx, tx.Conn(), pipeline, calls)
		closeErr := pipeline.Close()
		if err != nil || closeErr != nil {
			return cmp.Or(err, closeErr)
		}
	}
}

// exchange sends the statements at which calls pause, and resumes each call with its result. The
// statements are unnamed, so they get fresh plans and work behind a pooler.
func exchange(ctx context.Context, conn *pgx.Conn, pipeline *pgconn.Pipeline, calls []*call) error {
	params := make([]pgx.ExtendedQueryBuilder, len(calls))
	for i, c := range calls {
		if err := params[i].Build(conn.TypeMap(), nil, c.args); err != nil {
			return err
		}
	}
	for i, c := range calls {
		pipeline.SendQueryParams(c.sql, params[i].ParamValues, nil, params[i].ParamFormats, nil)
		// A sync makes the server send the result at once, and start its timeout for idle
		// transactions, which frees the roster lock if this process freezes.
		pipeline.SendPipelineSync()
	}
	if err := pipeline.Flush(); err != nil {
		return err
	}
	for _, c := range calls {
		timeout.Progress(ctx)
		result, err := pipeline.GetResults()
		reader, ok := result.(*pgconn.ResultReader)
		if err != nil || !ok {
			return cmp.Or(err, errors.New("the server has sent no result"))
		}
		c.rows = pgx.RowsFromResultReader(conn.TypeMap(), reader)
		c.resume()
		if c.err != nil {
			return c.err
		}
		if _, err := pipeline.GetResults(); err != nil { // the sync
			return err
		}
	}
	return nil
}

// call is a coroutine that pauses at each of its statements.
type call struct {
	pause  func(struct{}) bool
	resume func() (struct{}, bool)
	ended  bool
	err    error

	sql  string // the statement at which it pauses
	args []any
	rows pgx.Rows // the statement's result
}

func (c *call) query(_ context.Context, sql string, args []any) (pgx.Rows, error) {
	c.sql = sql
	c.args = slices.Clone(args)
	for i, arg := range args {
		if document, ok := arg.([]byte); ok && document != nil {
			c.args[i] = string(document) // sqlc passes jsonb as bytes, which pgx would take for bytea.
		}
	}
	resumed := c.pause(struct{}{})
	if !resumed {
		return nil, errors.New("another statement of the pipeline has failed")
	}
	return c.rows, nil
}
