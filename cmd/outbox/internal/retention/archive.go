package retention

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/archiving"
)

// NewArchiveCommand returns `outbox archive`.
func NewArchiveCommand(app *cli.App) *cobra.Command {
	to := CopyFlag{app: app}
	var requireAudit bool
	o := admin.ArchiveOptions{Retention: archiving.DefaultRetention}
	cmd := &cobra.Command{
		Use:   "archive",
		Short: "Delete events that were delivered long ago",
		Long: `Delete events that were delivered long ago. It never deletes an event that is dead, or
that waits for a subscriber. While audit.events exists, it deletes only events with a copy there.

It fails, so that cron alerts you, if an old event has no such copy, or waits for a dropped type, a
standby or a missing subscriber. It still deletes the other events.

It deletes 1,000 events at a time and pauses in between, to limit the load on the database. You can
stop it at any time. Only one archive runs at a time; a second one does nothing and succeeds.

It begins with the lowest id, and stops after about 10,000 events in a row that are too recent. An
old event beyond that point is left for a later run, and so is a locked row.

With --to, each transaction stays open until its copy has been written. If the command is suspended
for 8 seconds, for example by Ctrl-Z, it can lose its connection and fail. The events of that batch
then stay in the table, and the next run copies them again.

The worker's variable OUTBOX_RETENTION sets --older-than too, with a warning if it is shorter than
30 days. The flag wins.`,
		Example: `  outbox archive --dry-run
  outbox archive --older-than 90d
  outbox archive --to /var/backups/outbox.ndjson.gz    copy the events there first
  0 4 * * *  outbox archive                            in a crontab that sets OUTBOX_DATABASE_URL`,
	}

	flags := cmd.Flags()
	flags.Var((*flagtype.Duration)(&o.Retention), "older-than", "the minimum age of an event's published_at")
	to.Add(cmd)
	flags.BoolVar(&o.DryRun, "dry-run", false, "only count the events that it would delete")
	flags.BoolVar(&requireAudit, "require-audit", false, "fail if there is no table audit.events")
	cli.MarkFlagOnly(flags, "dry-run", "require-audit", "older-than")
	cli.SuggestFlag(cmd, "retention", "older-than")
	cli.SuggestFlag(cmd, "audit", "require-audit")

	cmd.PreRunE = func(*cobra.Command, []string) error {
		byFlag := flags.Changed("older-than")
		err := app.ReadWorkerVariable(flags, "older-than", "retention")
		if err == nil && !flags.Changed("older-than") {
			return app.CheckDefaultRetention(o.Retention)
		}
		// Warn if OUTBOX_RETENTION shortens the retention, because it may be meant only for a
		// worker.
		if err == nil && !byFlag && o.Retention < archiving.DefaultRetention {
			app.Warn(fmt.Sprintf("%s shortens the retention from %s to %s; --older-than overrides it",
				cli.VariableName("retention"), words.Duration(archiving.DefaultRetention), words.Duration(o.Retention)),
				nil)
		}
		return err
	}

	return database.OutboxCommand(app, cmd, nil, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if requireAudit {
			if err := audit.Check(ctx, conn, false, true); err != nil {
				return err
			}
		}
		if o.DryRun {
			if err := to.Check(ctx, conn); err != nil {
				return err
			}
		} else if to.Destination != "" {
			o.Copy = to.Copy
			defer func() { err = errors.Join(err, to.Close()) }()
		}
		done, err := admin.Archive(ctx, conn, o)
		return reportArchive(ctx, app, done, o.DryRun, err)
	})
}

// reportArchive prints the result of an archive run. The deletions in done are committed even if
// err is not nil.
func reportArchive(ctx context.Context, app *cli.App, done admin.Archived, dryRun bool, err error) error {
	text := "deleted " + screen.Count(done.Events, "event")
	if dryRun {
		text = "would delete " + screen.Count(done.Events, "event")
	}
	busy := errors.Is(err, admin.ErrArchiving)
	switch {
	case busy && done.Events == 0:
		text = "another archive is running: nothing to do"
		err = nil
	case busy:
		text += "; another archive continues"
		err = nil
	case done.StoppedAt != nil:
		text += fmt.Sprintf("; stopped at event %d, because the ones before it are too recent", *done.StoppedAt)
	case done.Events == 0:
		err = cli.NothingChanged(ctx, err)
	}

	if done.Withheld > 0 { // Fail, so that cron alerts an operator.
		err = errors.Join(err, fmt.Errorf("did not delete %s without a copy in audit.events: run `outbox audit backfill`, "+
			"or rename that table if you have given up the audit", screen.Count(done.Withheld, "event")))
	}
	if done.Waiting > 0 {
		err = errors.Join(err, fmt.Errorf("did not delete %s that a subscription still waits for: deploy a version that has it, "+
			"or end the wait with `%s`", screen.Count(done.Waiting, "old event"), done.EndWaits))
	}
	if done.Events == 0 && err != nil {
		return err
	}
	return errors.Join(err, app.Printf("%s\n", text))
}
