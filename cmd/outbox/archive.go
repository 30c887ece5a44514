package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func newArchiveCommand(a *app) *cobra.Command {
	to := copyFlag{app: a}
	var requireAudit bool
	o := admin.ArchiveOptions{Retention: admin.DefaultRetention}
	cmd := &cobra.Command{
		Use:   "archive",
		Short: "Delete events that were published long ago",
		Long: `Delete events that were published long ago. It never deletes pending, retrying or dead events.

It deletes 1,000 events at a time and pauses in between, so the database has time for others. You can stop it at any
time. Only one archive runs at a time; a second one does nothing and succeeds.

It begins with the lowest id, and stops after about 10,000 events in a row that are too young.

With --require-audit, it keeps events that have no copy in audit.events, and fails if there are any.

It obeys two variables of the worker: OUTBOX_RETENTION sets --older-than, and OUTBOX_AUDIT sets --require-audit. A flag wins.`,
		Example: `  outbox archive --dry-run
  outbox archive --older-than 90d
  outbox archive --to /var/backups/outbox.ndjson.gz    copy the events there first
  0 4 * * *  outbox archive                            in a crontab that sets OUTBOX_DATABASE_URL`,
	}
	flags := cmd.Flags()
	flags.Var((*duration)(&o.Retention), "older-than", "how long ago an event must have been published")
	to.add(cmd)
	flags.BoolVar(&o.DryRun, "dry-run", false, "only say how many events it would delete")
	flags.BoolVar(&requireAudit, "require-audit", false, "delete only events that have a copy in audit.events (outbox audit)")
	onlyAsFlags(flags, "older-than", "dry-run", "require-audit")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		byFlag := flags.Changed("older-than")
		err := errors.Join(a.readWorkerVariable(flags, "older-than", "retention"), a.readWorkerVariable(flags, "require-audit", "audit"))
		if err == nil && !byFlag && o.Retention < admin.DefaultRetention { // The variable may be meant only for a worker.
			a.warn(fmt.Sprintf("%s shortens the retention from %s to %s; --older-than overrides it",
				variableOf("retention"), words.Duration(admin.DefaultRetention), words.Duration(o.Retention)), nil)
		}
		return err
	}
	return onOutbox(a, cmd, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if requireAudit {
			if err := audit.Check(ctx, conn, false, true); err != nil {
				return err
			}
			o.Allow = audit.Recorded
		}
		if o.DryRun {
			if err := to.try(ctx, conn); err != nil {
				return err
			}
		} else if to.place != "" {
			o.Copy = to.copy
			defer func() { err = errors.Join(err, to.close()) }()
		}
		done, err := admin.Archive(ctx, conn, o)
		return a.reportArchive(ctx, done, o.DryRun, to.place, err)
	})
}

// reportArchive says what an archive did. err is its error: what was done before it stays done.
func (a *app) reportArchive(ctx context.Context, done admin.Archived, dryRun bool, to string, err error) error {
	text := "deleted " + counted(done.Events, "event")
	if dryRun {
		text = "would delete " + counted(done.Events, "event")
	}
	busy := errors.Is(err, admin.ErrArchiving)
	switch {
	case busy && done.Events == 0:
		text = "another archive is at work: nothing to do"
		err = nil
	case busy:
		text = text + "; another archive goes on"
		err = nil
	case done.StoppedAt != nil:
		text += fmt.Sprintf("; stopped at event %d, because the ones before it are too young", *done.StoppedAt)
	case done.Events == 0:
		err = nothingChanged(ctx, err)
	}
	if done.Withheld > 0 { // an error, so that a cron job tells somebody
		err = errors.Join(err, fmt.Errorf("did not delete %s without a copy in audit.events: run `outbox audit backfill`", counted(done.Withheld, "event")))
	}
	switch {
	case to == "-" && busy: // standard output is for the events
		a.warn(text, nil)
		return err
	case to == "-" || done.Events == 0 && err != nil:
		return err
	}
	return errors.Join(err, a.printf("%s\n", text))
}

// copyFlag is --to: where events are copied before they are deleted.
type copyFlag struct {
	app   *app
	place string         // as the user gave it
	table pgx.Identifier // nil for a file and standard output
	file  *admin.File    // nil until the first events come
}

func (c *copyFlag) add(cmd *cobra.Command) {
	cmd.Flags().Func("to", "copy the events to this `PLACE` first: FILE.ndjson, FILE.ndjson.gz, - (standard output) or table:SCHEMA.TABLE", c.set)
	cmd.Flags().Lookup("to").DefValue = c.place
	onlyAsFlags(cmd.Flags(), "to")
}

func (c *copyFlag) set(s string) error {
	const longestName = 63 // bytes of a name that PostgreSQL keeps
	isFile := slices.ContainsFunc([]string{".ndjson", ".ndjson.gz", ".jsonl", ".jsonl.gz"}, func(end string) bool { return strings.HasSuffix(s, end) })
	c.table = nil
	if name, isTable := strings.CutPrefix(s, "table:"); isTable {
		schema, name, _ := strings.Cut(name, ".")
		if schema == "" || name == "" || strings.Contains(name, ".") || max(len(schema), len(name)) > longestName {
			return fmt.Errorf("%s is not table:SCHEMA.TABLE, with names of up to %d bytes", quoteValue(s), longestName)
		}
		c.table = pgx.Identifier{schema, name}
	} else if s != "-" && !isFile {
		return fmt.Errorf("%s is not FILE.ndjson, FILE.ndjson.gz, - or table:SCHEMA.TABLE", quoteValue(s))
	}
	c.place = s
	return nil
}

// copy copies events, as [admin.CopyFunc] does. A slow disk or pipe does not end the transaction,
// but a frozen process does.
func (c *copyFlag) copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if c.table != nil {
		return admin.CopyTable(c.table)(ctx, tx, ids)
	}
	return pgsession.KeepAlive(ctx, tx, func(tx pgx.Tx) error { return c.write(ctx, tx, ids) })
}

// write copies events to standard output or a file. It opens a file with the first events. So an
// archive notices another one before both open the same file.
func (c *copyFlag) write(ctx context.Context, tx pgx.Tx, ids []int64) (err error) {
	switch {
	case c.place == "-" && isClosed(c.app.stdout):
		return errors.New("standard output is closed")
	case c.place == "-":
		return admin.CopyLines(c.app.stdout)(ctx, tx, ids)
	case c.file == nil:
		c.file, err = admin.OpenFile(c.place)
		if err != nil {
			return fmt.Errorf("%s: %w", c.place, err)
		}
		if n := c.file.Torn(); n > 0 {
			fmt.Fprintf(c.app.stderr, "outbox: moving the last %d bytes of %s to %[2]s.torn: an interrupted run left half a batch, and did not delete its events\n", n, c.place)
		}
	}
	return c.file.Copy(ctx, tx, ids)
}

func (c *copyFlag) close() error {
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}

// try returns an error if events could not be copied. It leaves no trace.
func (c *copyFlag) try(ctx context.Context, conn *pgx.Conn) error {
	if c.place == "" {
		return nil
	}
	if c.table == nil && c.place != "-" {
		if err := admin.CheckFile(c.place); err != nil {
			return fmt.Errorf("%s: %w", c.place, err)
		}
		return nil
	}
	tx, err := pgsession.Begin(ctx, conn, pgsession.Writing)
	if err != nil {
		return err
	}
	return errors.Join(c.copy(ctx, tx, nil), tx.Rollback(ctx))
}
