package fetch

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// budgeted wraps a connection to limit the total payload bytes that a query keeps in memory. Once
// the budget is exceeded, further payloads scan as NULL, like those that the query itself omits.
//
// The limit in SQL is not enough. The server knows only stored sizes, and a compressed payload can
// expand a hundredfold.
type budgeted struct {
	eventsdb.DBTX
	bytes int
}

func (s *Source) withBudget(bytes int) budgeted { return budgeted{s.session.Pinned, bytes} }

func (b budgeted) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	rows, err := b.DBTX.Query(ctx, sql, args...)
	return &budgetedRows{Rows: rows, bytesLeft: b.bytes, payloadIndex: -1}, err
}

// budgetedRows enforces the budget on a result's JSONB column.
type budgetedRows struct {
	pgx.Rows
	bytesLeft    int
	payloadIndex int // -1 until the first Scan
}

func (r *budgetedRows) Scan(dest ...any) error {
	if r.payloadIndex < 0 {
		r.payloadIndex = slices.IndexFunc(r.FieldDescriptions(), func(f pgconn.FieldDescription) bool {
			return f.DataTypeOID == pgtype.JSONBOID
		})
	}
	if r.bytesLeft < 0 {
		dest[r.payloadIndex] = nil // pgx skips a nil destination.
	}
	r.bytesLeft -= len(r.RawValues()[r.payloadIndex])
	return r.Rows.Scan(dest...)
}
