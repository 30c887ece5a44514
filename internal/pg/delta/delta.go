// Package delta lets a periodic report download only the rows that have changed.
//
// Every query still runs on the server, so no result is ever stale. The client sends the digests of
// the rows that it got the last time, and the server omits those rows (see the query ChangedRows).
// A digest covers the whole row. The server keeps no state, so this works behind any pooler.
package delta

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Cache holds the results of a report's latest reading. The zero value is empty. A cache is safe
// for concurrent use.
type Cache struct {
	// Only restricts the cache to these queries, unless it is nil. A comparison costs the server
	// about as much time as a small query.
	Only []string

	latest atomic.Pointer[results]
}

// results has the result of each execution, by the query's text.
type results map[string][]result

type reading struct {
	only              []string
	previous, current results
}

type readingKey struct{}

// Read calls read with a context that activates [Statements]. Only one goroutine may use that
// context for queries, and those must not write.
func (c *Cache) Read(ctx context.Context, read func(context.Context) error) error {
	r := &reading{only: c.Only, current: make(results)}
	if latest := c.latest.Load(); latest != nil {
		r.previous = *latest
	}
	err := read(context.WithValue(ctx, readingKey{}, r))
	if err == nil {
		c.latest.Store(&r.current)
	}
	return err
}

// Statements wraps db, so that queries download only changed rows within [Cache.Read].
func Statements(db eventsdb.DBTX) eventsdb.DBTX { return statements{db} }

type statements struct{ eventsdb.DBTX }

func (s statements) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if !isCached(ctx, sql) {
		return s.DBTX.Query(ctx, sql, args...)
	}
	return s.queryChanges(ctx, sql, args)
}

func (s statements) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if !isCached(ctx, sql) {
		return s.DBTX.QueryRow(ctx, sql, args...)
	}
	return pgsession.QueryFunc(s.queryChanges).QueryRow(ctx, sql, args...)
}

func isCached(ctx context.Context, sql string) bool {
	r, active := ctx.Value(readingKey{}).(*reading)
	return active && (r.only == nil || slices.Contains(r.only, sql))
}

// queryChanges compares the nth execution of a query with the nth one in the previous reading.
// If the arguments differ, fewer rows are equal, but the result is still correct.
func (s statements) queryChanges(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
	r := ctx.Value(readingKey{}).(*reading)
	var previous result
	n := len(r.current[sql])
	if n < len(r.previous[sql]) {
		previous = r.previous[sql][n]
	}
	r.current[sql] = append(r.current[sql], nil) // Another step of a batch may run the same query.

	response, err := s.DBTX.Query(ctx, framed(sql, len(args)), append(args, previous.digests())...)
	if err != nil {
		return nil, err
	}
	changes, err := pgx.CollectRows(response, pgx.RowTo[[]byte])
	if err != nil {
		return nil, err
	}
	current := previous.apply(changes)
	r.current[sql][n] = current
	return &rows{Rows: response, types: pgtype.NewMap(), unread: current}, nil
}

// framed puts a query of sqlc into ChangedRows. The query keeps its name, for logs and traces.
func framed(sql string, parameters int) string {
	name, query, _ := strings.Cut(sql, "\n")
	_, frame, _ := strings.Cut(eventsdb.ChangedRows, "\n")
	frame = strings.Replace(frame, "$1", fmt.Sprint("$", parameters+1), 1)
	return name + "\n" + strings.Replace(frame, "SELECT 'query'", query, 1)
}
