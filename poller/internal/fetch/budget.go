package fetch

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// budgeted runs queries whose payloads may take so many bytes. Later payloads scan as NULL, like
// those that the server leaves out. The server knows only stored sizes, and a compressed payload
// can be a hundred times as large.
type budgeted struct {
	eventsdb.DBTX
	bytes int
}

func (s *Source) within(bytes int) budgeted { return budgeted{s.on.Pinned, bytes} }

func (b budgeted) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	rows, err := b.DBTX.Query(ctx, sql, args...)
	return &budgetedRows{Rows: rows, left: b.bytes, payload: -1}, err
}

type budgetedRows struct {
	pgx.Rows
	left    int
	payload int // the column; -1: not known yet
}

func (r *budgetedRows) Scan(dest ...any) error {
	if r.payload < 0 {
		r.payload = slices.IndexFunc(r.FieldDescriptions(), func(f pgconn.FieldDescription) bool { return f.DataTypeOID == pgtype.JSONBOID })
	}
	if r.left < 0 {
		dest[r.payload] = nil
	}
	r.left -= len(r.RawValues()[r.payload])
	return r.Rows.Scan(dest...)
}
