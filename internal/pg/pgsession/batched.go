package pgsession

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// These frames make a round trip a transaction.
var (
	keepingSettings  = &batch.Frame{Before: []string{string(Handler)}, After: []string{"COMMIT"}}
	applyingSettings = &batch.Frame{
		Before: []string{string(Handler), "SET LOCAL statement_timeout = 0", transactionSettings},
		After:  []string{"COMMIT"},
	}
)

// frameFor returns a frame in which conn has the required settings, even behind a pooler.
func frameFor(conn *pgx.Conn) *batch.Frame {
	if Affinity(conn) == nil {
		return keepingSettings
	}
	return applyingSettings
}

// StepQueries returns queries that belong to the step in ctx, whichever context they are given.
// They bypass pgx's tracer.
func StepQueries(ctx context.Context, conn *pgx.Conn) *eventsdb.Queries {
	return eventsdb.New(QueryFunc(func(_ context.Context, sql string, args []any) (pgx.Rows, error) {
		return batch.Query(ctx, conn, frameFor(conn), sql, args)
	}))
}

// LazySnapshot returns statements that run in a [Snapshot] on conn, which begins in the round trip
// of the first. The caller must end that transaction, if conn is then in one.
func LazySnapshot(conn *pgx.Conn) eventsdb.DBTX {
	begin := &batch.Frame{Before: strings.Split(string(Snapshot), "; ")}
	return QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		return queryBatched(ctx, conn, begin, sql, args)
	})
}

// queryBatched is [batch.Query], and shows the statement to a service's tracer as pgx would.
func queryBatched(ctx context.Context, conn *pgx.Conn, frame *batch.Frame, sql string, args []any) (pgx.Rows, error) {
	tracer := conn.Config().Tracer
	if tracer == nil {
		return batch.Query(ctx, conn, frame, sql, args)
	}
	ctx = tracer.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: sql, Args: args})
	rows, err := batch.Query(ctx, conn, frame, sql, args)
	end := pgx.TraceQueryEndData{Err: err}
	if err == nil {
		end.CommandTag = rows.CommandTag()
	}
	tracer.TraceQueryEnd(ctx, conn, end)
	return rows, err
}
