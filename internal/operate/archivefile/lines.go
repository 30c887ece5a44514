package archivefile

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// linesPerQuery limits how many events, with their payloads, are held in memory at a time.
const linesPerQuery = 20

// WriteLines writes each event to w as one line of JSON. It fails if any event cannot be read, so
// that no event is deleted without a copy.
func WriteLines(ctx context.Context, w io.Writer, tx pgx.Tx, ids []int64) error {
	q := transaction.Queries(tx)
	for batch := range slices.Chunk(ids, linesPerQuery) {
		lines, err := q.EventLines(ctx, batch)
		if pgsession.Unsendable(err) {
			return fmt.Errorf("the server cannot send one of the events %d to %d as text, so copy to a table: %w",
				batch[0], batch[len(batch)-1], err)
		}
		if err != nil {
			return err
		}
		if len(lines) != len(batch) {
			return fmt.Errorf("%d of %d events can be read", len(lines), len(batch))
		}
		for _, line := range lines {
			if _, err := w.Write(append(line, '\n')); err != nil {
				return err
			}
		}
	}
	return nil
}

// Copy appends the events to the file, and syncs it to disk. It is an admin.CopyFunc.
func (f *File) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	return f.append(func(w io.Writer) error { return WriteLines(ctx, w, tx, ids) })
}
