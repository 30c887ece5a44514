package retention

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/operate/archivefile"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CopyFlag implements --to, which copies events to a file or a table before they are deleted.
type CopyFlag struct {
	app         *cli.App
	Destination string            // the flag's value, or "" for no copy
	table       pgx.Identifier    // nil for a file
	file        *archivefile.File // nil until the first batch
}

// NewCopyFlag returns a --to flag that defaults to table.
func NewCopyFlag(app *cli.App, table pgx.Identifier) *CopyFlag {
	return &CopyFlag{app: app, Destination: "table:" + strings.Join(table, "."), table: table}
}

// Add adds --to to cmd.
func (c *CopyFlag) Add(cmd *cobra.Command) {
	cmd.Flags().Func("to", "copy the events to this `PLACE` first: FILE.ndjson, FILE.ndjson.gz or table:SCHEMA.TABLE",
		c.set)
	cmd.Flags().Lookup("to").DefValue = c.Destination
	cli.MarkFlagOnly(cmd.Flags(), "to")
}

func (c *CopyFlag) set(s string) error {
	const longestName = 63 // PostgreSQL's limit for identifiers, in bytes
	isFile := slices.ContainsFunc([]string{".ndjson", ".ndjson.gz", ".jsonl", ".jsonl.gz"}, func(end string) bool {
		return strings.HasSuffix(s, end)
	})
	c.table = nil
	if name, isTable := strings.CutPrefix(s, "table:"); isTable {
		schema, name, _ := strings.Cut(name, ".")
		if schema == "" || name == "" || strings.Contains(name, ".") || max(len(schema), len(name)) > longestName {
			return fmt.Errorf("%s is not table:SCHEMA.TABLE, with names of up to %d bytes", cli.Quote(s), longestName)
		}
		c.table = pgx.Identifier{schema, name}
	} else if !isFile {
		return fmt.Errorf("%s is not FILE.ndjson, FILE.ndjson.gz or table:SCHEMA.TABLE; "+
			"a pipe can lose the copy, so upload a file afterwards", cli.Quote(s))
	}
	c.Destination = s
	return nil
}

// Copy is an [admin.CopyFunc]. It keeps the transaction alive while a disk is slow. If the
// process freezes, the server's idle timeout still ends the transaction.
func (c *CopyFlag) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if c.table != nil {
		return admin.CopyTable(c.table)(ctx, tx, ids)
	}
	return pgsession.KeepAlive(ctx, tx, func(tx pgx.Tx) error { return c.write(ctx, tx, ids) })
}

// write copies events to a file. It does not open the file before the first batch, so that a
// concurrent archive run is detected before both open the same file.
func (c *CopyFlag) write(ctx context.Context, tx pgx.Tx, ids []int64) (err error) {
	if c.file == nil {
		c.file, err = archivefile.Open(c.Destination)
		if err != nil {
			return fmt.Errorf("%s: %w", c.Destination, err)
		}
		if n := c.file.Torn(); n > 0 {
			fmt.Fprintf(c.app.Stderr,
				"outbox: moving the last %d bytes of %s to %[2]s.torn: an interrupted run left half a batch, and did not delete its events\n",
				n, c.Destination)
		}
	}
	return c.file.Copy(ctx, tx, ids)
}

// Close closes the destination file, if one was opened.
func (c *CopyFlag) Close() error {
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}

// Check verifies that events could be copied to the destination. It changes nothing.
func (c *CopyFlag) Check(ctx context.Context, conn *pgx.Conn) error {
	if c.Destination == "" {
		return nil
	}
	if c.table == nil {
		if err := archivefile.Check(c.Destination); err != nil {
			return fmt.Errorf("%s: %w", c.Destination, err)
		}
		return nil
	}
	tx, err := pgsession.Begin(ctx, conn, pgsession.Writing)
	if err != nil {
		return err
	}
	copyErr := c.Copy(ctx, tx, nil)
	return errors.Join(copyErr, tx.Rollback(ctx))
}
