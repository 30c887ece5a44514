package delta

import (
	"cmp"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// rows lets the code of sqlc read a result. That code needs only Next and Scan from it, and gets
// Close and Err from the server's finished response.
type rows struct {
	pgx.Rows
	types   *pgtype.Map
	current []byte
	unread  result
}

func (r *rows) Next() bool {
	if len(r.unread) == 0 {
		return false
	}
	r.current = r.unread[0]
	r.unread = r.unread[1:]
	return true
}

func (r *rows) Scan(dest ...any) error {
	fields := pgtype.NewCompositeBinaryScanner(r.types, r.current)
	for i, target := range dest {
		if !fields.Next() {
			return fmt.Errorf("read column %d: %w", i, cmp.Or(fields.Err(), io.ErrUnexpectedEOF))
		}
		err := r.types.Scan(fields.OID(), pgtype.BinaryFormatCode, fields.Bytes(), target)
		if err != nil {
			return fmt.Errorf("read column %d: %w", i, err)
		}
	}
	return nil
}
