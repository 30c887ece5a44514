package run

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lib/groups"
)

// workerConfig returns the worker's configuration, with all validation errors joined. target is nil
// if the connection URL is invalid.
func workerConfig(app *cli.App, cmd *cobra.Command, f *runFlags, target *database.Target) (outbox.Config, error) {
	c := f.config
	given := cmd.Flags().Changed
	// Adjust defaults that conflict with a value that the user has set.
	if !given("max-batch-size") {
		c.MaxBatchSize = max(c.MaxBatchSize, c.BatchSize)
	}
	if !given("batch-size") {
		c.BatchSize = min(c.BatchSize, c.MaxBatchSize)
	}
	if !given("degraded-poll-interval") {
		c.DegradedPollInterval = min(c.DegradedPollInterval, c.PollInterval)
	}

	var errs []error
	if c.BatchSize > c.MaxBatchSize {
		errs = append(errs, cli.UsageErrorf("%s %d is more than %s %d",
			app.FlagSource("batch-size"), c.BatchSize, app.FlagSource("max-batch-size"), c.MaxBatchSize))
	}
	if c.DegradedPollInterval > c.PollInterval {
		errs = append(errs, cli.UsageErrorf("%s %s is longer than %s %s",
			app.FlagSource("degraded-poll-interval"), c.DegradedPollInterval,
			app.FlagSource("poll-interval"), c.PollInterval))
	}
	if c.ArchiveAt == "" {
		// Reject --retention but not OUTBOX_RETENTION, which may be meant for `outbox archive`.
		if given("archive-zone") || given("retention") && !app.SetByVariable("retention") {
			errs = append(errs, cli.UsageErrorf("%s and %s need --archive-at",
				app.FlagSource("archive-zone"), app.FlagSource("retention")))
		}
		c.Retention = 0
	} else if !given("retention") {
		errs = append(errs, app.CheckDefaultRetention(c.Retention))
	}
	if c.NextRunWithin > 0 && !f.once {
		errs = append(errs, cli.UsageErrorf("%s needs --once", app.FlagSource("next-run-within")))
	}
	if f.once && c.ArchiveAt != "" {
		errs = append(errs, cli.UsageErrorf("%s does not wait for %s: run `outbox archive` instead",
			app.FlagSource("once"), app.FlagSource("archive-at")))
	}
	if c.Pooled && c.ListenURL != "" {
		errs = append(errs, cli.UsageErrorf("%s is for databases without a direct address: leave it out, or %s",
			app.FlagSource("pooled"), app.FlagSource("listen-url")))
	}
	if c.ListenURL != "" {
		var err error
		f.listen, err = database.Parse(c.ListenURL, app.FlagSource("listen-url"))
		errs = append(errs, err)
	}
	if target != nil {
		c.DatabaseURL = target.URL
		c.ConnectTimeout = target.Config.ConnConfig.ConnectTimeout
	}
	if f.listen != nil && !given("connect-timeout") {
		c.ConnectTimeout = max(c.ConnectTimeout, f.listen.Config.ConnConfig.ConnectTimeout)
	}
	if f.ordering.Value == "none" {
		c.Ordering = outbox.NoOrdering
	}
	c.Setup = f.sinks.Fingerprint()
	c.Log = cli.NewLogger(app.Stderr, f.logLevel.Value, f.logFormat.Value)
	return c, errors.Join(errs...)
}

// setGroup validates --group, --since and --begin-now, and sets config.Since.
func (f *runFlags) setGroup(config *outbox.Config) error {
	if err := groups.CheckName(f.config.Group); err != nil {
		return cli.UsageErrorf("--group: %v", err)
	}
	config.Since = f.since.Time
	if f.config.BeginNow && !f.since.IsZero() {
		return cli.UsageErrorf("--begin-now excludes --since")
	}
	return nil
}
