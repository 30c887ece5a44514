package batch

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lib/timeout"
)

// Frame holds the statements around a round trip whose connection is in no transaction.
type Frame struct{ Before, After []string }

// statement is a query that waits for its round trip.
type statement struct {
	ctx    context.Context
	conn   *pgx.Conn
	frame  *Frame
	sql    string
	params [][]byte
	result *pgconn.Result // nil until the server has answered
}

// Query runs sql in the next round trip of the step in ctx, and returns its rows from memory. The
// first statement of a round trip provides the context for all.
//
// The statement is unnamed and not described first, so it gets a fresh plan and works behind a
// pooler. It can have no parameter of type bytea.
//
// Another step's error rolls back a frame that commits, so only a lone step may write in one.
func Query(ctx context.Context, conn *pgx.Conn, frame *Frame, sql string, args []any) (pgx.Rows, error) {
	params, err := encode(conn, args)
	s := &statement{ctx: ctx, conn: conn, frame: frame, sql: sql, params: params}
	err = cmp.Or(err, ctx.Err())
	for err == nil && s.result == nil {
		err = submit(ctx, []*statement{s})
	}
	if err != nil {
		return nil, err
	}
	return &rows{conn: conn, result: s.result}, s.result.Err
}

// UseOurTypes gives conn's type map pgx's defaults until restore is called. A service may have
// registered codecs that cannot handle our values, or our formats.
//
// The defaults take the place of conn's map, because pgx cannot be given another map for one
// statement. They must be used nowhere else: the plans that they cache point to that place.
func UseOurTypes(conn *pgx.Conn) (restore func()) {
	const key = "outbox/types" // A map is not safe for concurrent use.
	ours, found := conn.PgConn().CustomData()[key].(*pgtype.Map)
	if !found {
		ours = pgtype.NewMap()
		conn.PgConn().CustomData()[key] = ours
	}
	types := conn.TypeMap()
	ofService := *types
	*types = *ours
	return func() { *types = ofService }
}

// encode returns args as text, for which pgx does not need their types from the server.
func encode(conn *pgx.Conn, args []any) ([][]byte, error) {
	args = slices.Clone(args)
	for i, arg := range args {
		if document, ok := arg.([]byte); ok && document != nil {
			args[i] = string(document) // sqlc passes jsonb as bytes, which pgx would take for bytea.
		}
		if ids, ok := arg.([]uuid.UUID); ok && ids != nil {
			args[i] = uuid.UUIDs(ids).Strings()
		}
	}
	restore := UseOurTypes(conn)
	defer restore()
	var builder pgx.ExtendedQueryBuilder
	err := builder.Build(conn.TypeMap(), nil, args)
	return builder.ParamValues, err
}

// send answers the first statement, and those that can join it, until one fails.
func send(statements []*statement) {
	first := statements[0]
	statements = slices.DeleteFunc(statements, func(s *statement) bool { return s.conn != first.conn })
	if first.conn.PgConn().TxStatus() == 'I' {
		statements = slices.DeleteFunc(statements, func(s *statement) bool { return s.frame != first.frame })
		statements = slices.Concat(plain(first.frame.Before), statements, plain(first.frame.After))
	}

	timeout.Progress(first.ctx)
	pipeline := first.conn.PgConn().StartPipeline(first.ctx)
	for _, s := range statements {
		pipeline.SendQueryParams(s.sql, s.params, nil, nil, []int16{pgx.BinaryFormatCode})
		// A sync makes the server send the result at once, and start its timeout for idle
		// transactions, which frees the locks if this process freezes.
		pipeline.SendPipelineSync()
	}
	err := pipeline.Flush()
	for _, s := range statements {
		s.result = &pgconn.Result{Err: err}
		if err == nil {
			s.result = receive(pipeline)
			timeout.Progress(first.ctx)
		}
		if s.result.Err != nil {
			if s.conn == nil { // The frame has failed.
				first.result = s.result
			}
			break
		}
	}
	_ = pipeline.Close() // It discards the errors of the statements after one that has failed.
}

func plain(texts []string) (statements []*statement) {
	for _, sql := range texts {
		statements = append(statements, &statement{sql: sql})
	}
	return statements
}

// receive reads the responses to one statement and its sync.
func receive(pipeline *pgconn.Pipeline) *pgconn.Result {
	response, err := pipeline.GetResults()
	reader, ok := response.(*pgconn.ResultReader)
	if err != nil || !ok {
		return &pgconn.Result{Err: cmp.Or(err, errors.New("the server has sent no result"))}
	}
	result := reader.Read()
	if result.Err == nil {
		_, result.Err = pipeline.GetResults()
	}
	return result
}

// rows implements the methods of pgx.Rows that the code of sqlc needs.
type rows struct {
	pgx.Rows
	conn   *pgx.Conn
	result *pgconn.Result
	read   int
}

func (r *rows) Next() bool {
	r.read++
	return r.read <= len(r.result.Rows)
}

func (r *rows) Scan(dest ...any) error {
	restore := UseOurTypes(r.conn)
	defer restore()
	return pgx.ScanRow(r.conn.TypeMap(), r.result.FieldDescriptions, r.result.Rows[r.read-1], dest...)
}

func (r *rows) CommandTag() pgconn.CommandTag { return r.result.CommandTag }
func (r *rows) Err() error                    { return r.result.Err }
func (r *rows) Close()                        {}
