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
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CopyFlag is --to: where events are copied before they are deleted.
type CopyFlag struct {
	app         *cli.App
	Destination string         // as the user gave it
	table       pgx.Identifier // nil for a file and standard output
	file        *admin.File    // nil until the first events come
}

// NewCopyFlag returns a --to flag that defaults to table.
func NewCopyFlag(app *cli.App, table pgx.Identifier) *CopyFlag {
	return &CopyFlag{app: app, Destination: "table:" + strings.Join(table, "."), table: table}
}

func (c *CopyFlag) Add(cmd *cobra.Command) {
	cmd.Flags().Func("to", "copy the events to this `PLACE` first: FILE.ndjson, FILE.ndjson.gz, - (standard output) or table:SCHEMA.TABLE", c.set)
	cmd.Flags().Lookup("to").DefValue = c.Destination
	cli.MarkFlagOnly(cmd.Flags(), "to")
}

func (c *CopyFlag) set(s string) error {
	const longestName = 63 // bytes of a name that PostgreSQL keeps
	isFile := slices.ContainsFunc([]string{".ndjson", ".ndjson.gz", ".jsonl", ".jsonl.gz"}, func(end string) bool { return strings.HasSuffix(s, end) })
	c.table = nil
	if name, isTable := strings.CutPrefix(s, "table:"); isTable {
		schema, name, _ := strings.Cut(name, ".")
		if schema == "" || name == "" || strings.Contains(name, ".") || max(len(schema), len(name)) > longestName {
			return fmt.Errorf("%s is not table:SCHEMA.TABLE, with names of up to %d bytes", cli.Quote(s), longestName)
		}
		c.table = pgx.Identifier{schema, name}
	} else if s != "-" && !isFile {
		return fmt.Errorf("%s is not FILE.ndjson, FILE.ndjson.gz, - or table:SCHEMA.TABLE", cli.Quote(s))
	}
	c.Destination = s
	return nil
}

// Copy copies events, as [admin.CopyFunc] does. A slow disk or pipe does not end the transaction,
// but a frozen process does.
func (c *CopyFlag) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if c.table != nil {
		return admin.CopyTable(c.table)(ctx, tx, ids)
	}
	return pgsession.KeepAlive(ctx, tx, func(tx pgx.Tx) error { return c.write(ctx, tx, ids) })
}

// write copies events to standard output or a file. It opens a file with the first events. So an
// archive notices another one before both open the same file.
func (c *CopyFlag) write(ctx context.Context, tx pgx.Tx, ids []int64) (err error) {
	switch {
	case c.Destination == "-" && cli.IsClosed(c.app.Stdout):
		return errors.New("standard output is closed")
	case c.Destination == "-":
		return admin.CopyLines(c.app.Stdout)(ctx, tx, ids)
	case c.file == nil:
		c.file, err = admin.OpenFile(c.Destination)
		if err != nil {
			return fmt.Errorf("%s: %w", c.Destination, err)
		}
		if n := c.file.Torn(); n > 0 {
			fmt.Fprintf(c.app.Stderr, "outbox: moving the last %d bytes of %s to %[2]s.torn: an interrupted run left half a batch, and did not delete its events\n", n, c.Destination)
		}
	}
	return c.file.Copy(ctx, tx, ids)
}

func (c *CopyFlag) Close() error {
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}

// Check returns an error if events could not be copied. It leaves no trace.
func (c *CopyFlag) Check(ctx context.Context, conn *pgx.Conn) error {
	if c.Destination == "" {
		return nil
	}
	if c.table == nil && c.Destination != "-" {
		if err := admin.CheckFile(c.Destination); err != nil {
			return fmt.Errorf("%s: %w", c.Destination, err)
		}
		return nil
	}
	tx, err := pgsession.Begin(ctx, conn, pgsession.Writing)
	if err != nil {
		return err
	}
	return errors.Join(c.Copy(ctx, tx, nil), tx.Rollback(ctx))
}
