package run

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/operate/archiving"
	"github.com/outbox/outbox/poller"
)

// runFlags are the flags of `outbox run`.
type runFlags struct {
	database  database.Flags
	config    outbox.Config
	listen    *database.Target // the parsed --listen-url, or nil
	sinks     sinks.Flags
	dryRun    bool
	once      bool
	since     flagtype.PastTime
	adminAddr string
	console   httpserve.ConsoleFlags
	ordering  *flagtype.Choice
	logLevel  *flagtype.Choice
	logFormat *flagtype.Choice
}

// addRunFlags adds the flags. The help lists them in the order of [FlagTopics].
func addRunFlags(cmd *cobra.Command) *runFlags {
	f := &runFlags{}
	c := &f.config
	flags := cmd.Flags()

	f.sinks.Add(cmd)
	flags.BoolVar(&f.dryRun, "dry-run", false,
		"run the startup checks, print the sinks and anything that could not be checked, and exit")
	cli.MarkFlagOnly(flags, "dry-run")
	flags.BoolVar(&f.once, "once", false,
		"deliver the events that are due, and exit; the exit code is 75 if another worker is running")
	flagtype.DurationVar(flags, &c.NextRunWithin, "next-run-within", 0,
		"with --once: report the group as down only if no further run completes within this time")

	f.database.Add(cmd)
	flags.StringVar(&c.ListenURL, "listen-url", "",
		"a direct database `URL`, if --database-url points to a transaction pooler")
	flags.BoolVar(&c.Pooled, "pooled", false,
		"use only a transaction pooler: poll for events, and let one replica work while the others stand by")

	flagtype.PositiveIntVar(flags, &c.BatchSize, "batch-size", poller.DefaultBatchSize,
		"rows per fetch without a backlog")
	flagtype.PositiveIntVar(flags, &c.MaxBatchSize, "max-batch-size", poller.DefaultMaxBatchSize,
		"maximum rows per fetch")
	flagtype.ByteSizeVar(flags, &c.MaxBatchBytes, "max-batch-bytes", poller.DefaultMaxBatchBytes,
		"bytes of payloads per fetch; all sinks share a memory of four times as much for waiting "+
			"events, which count uncompressed. An event that exceeds the limit by itself is still fetched")
	flagtype.PositiveIntVar(flags, &c.Concurrency, "concurrency", poller.DefaultConcurrency,
		"how many aggregates are delivered concurrently, per sink and replica")
	flags.BoolVar(&c.DurableMarks, "durable-marks", false, "wait for fsync when recording deliveries. "+
		"Without it, a crash of the server can repeat the deliveries of its last 0.6 s")
	flagtype.DurationVar(flags, &c.HandlerTimeout, "handler-timeout", dispatch.DefaultTimeout,
		"how long one delivery may take; standard output may take longer")
	flagtype.DurationVar(flags, &c.ShutdownGrace, "shutdown-grace", poller.DefaultShutdownGrace,
		"how long deliveries may run after the first signal")
	flagtype.PositiveIntVar(flags, &c.MaxAttempts, "max-attempts", dispatch.DefaultMaxAttempts,
		"how many failures make an event a dead letter")
	flags.Func("retry-delays", "the `delays` after an event's first failure, its second, and so on; the last one repeats "+
		"(default 1m,5m,15m,1h,3h,6h,12h,24h)",
		func(s string) error {
			delays, err := flagtype.ParseDelays(s)
			c.Retry = outbox.Ladder(delays...)
			return err
		})
	flagtype.DurationVar(flags, &c.PollInterval, "poll-interval", poller.DefaultPollInterval,
		"how often to poll while notifications arrive")
	flagtype.DurationVar(flags, &c.DegradedPollInterval, "degraded-poll-interval", poller.DefaultDegradedPollInterval,
		"how often to poll while notifications do not arrive")

	flags.BoolVar(&c.Audit, "audit", false, "copy each event to audit.events when its published_at is set: see outbox audit")
	flags.Func("archive-at", "delete old events daily at this time (`HH:MM`); you can also run outbox archive from cron",
		func(s string) error {
			if _, _, err := values.TimeOfDay(s); err != nil && s != "" {
				return fmt.Errorf("%s %w", cli.Quote(s), err)
			}
			c.ArchiveAt = s
			return nil
		})
	flags.Func("archive-zone", "the time `zone` of --archive-at, such as Europe/Berlin (default UTC)",
		func(s string) error {
			if _, err := time.LoadLocation(s); err != nil || s == "" || s == "Local" {
				return fmt.Errorf("%s is not a time zone, such as UTC or Europe/Berlin", cli.Quote(s))
			}
			c.ArchiveZone = s
			return nil
		})
	flagtype.DurationVar(flags, &c.Retention, "retention", archiving.DefaultRetention,
		"how old events must be for --archive-at, counted from their published_at")

	flags.Func("admin-addr", "serve the console, /metrics (Prometheus), /livez and /readyz at this `host:port`; :9090 is for this machine only",
		func(s string) (err error) {
			f.adminAddr, err = httpserve.ParseAddress(s)
			return err
		})
	f.console.Add(cmd)

	flags.StringVar(&f.config.Group, "group", "", "the `name` of this worker's group; each group receives all events")
	flags.Var(&f.since, "since",
		"at a subscriber's first start, also deliver past events with a published_at since then (30d, 2026-12-01)")
	flags.BoolVar(&f.config.BeginNow, "begin-now", false,
		"at a subscriber's first start, skip the earlier events that have no published_at yet, "+
			"except for the dead letters that had no subscriber")
	flags.BoolVar(&f.config.Single, "single", false,
		"let one replica work while the others stand by, instead of sharing the aggregates")
	f.ordering = flagtype.AddChoice(cmd, "ordering", "", "per-aggregate",
		"whether later events of an aggregate wait for a failed one", "per-aggregate", "none")

	f.logLevel = flagtype.AddChoice(cmd, "log-level", "", "info", "the minimum level to log",
		"trace", "debug", "info", "warn", "error")
	f.logFormat = flagtype.AddChoice(cmd, "log-format", "", "auto",
		"the log format; auto means console on a terminal, and json otherwise", "auto", "json", "console")
	return f
}
