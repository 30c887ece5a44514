package run

import (
	"context"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/help"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/cmd/outbox/internal/telemetry"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/metrics"
)

// NewCommand returns `outbox run`.
func NewCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run --sink [NAME=]stdout|discard|URL …",
		Short: "Deliver events as they are committed",
		Long: `Deliver events as they are committed: at least once, and in order per aggregate.

A sink is the destination:

  stdout     print each event as a line of JSON (CloudEvents 1.0), and wait if the reader pauses.
             A printed event counts as delivered, so unread lines are lost if the reader crashes
  URL        post each event to an http or https URL. 2xx means delivered. 410, 413 and 422 are
             permanent failures, which make the event a dead letter. 429 and 503 throttle the
             sink. Any other response is retried
  BROKER     send each event to a broker: kafka://, nats://, amqp:// or redis://. ` + "`outbox sinks`" + ` lists their options
  discard    do nothing, for measurements

Each sink makes its own progress, so an unavailable sink does not delay the others.

You can run several replicas: they share the work, and each runs --concurrency handlers. All need
the same sinks. A program with other sinks needs a --group of its own. To watch events without
consuming them, use ` + "`outbox tail`" + `.

--dry-run checks flags, files, subscriptions, the database's schema and privileges, brokers and
--admin-addr. If the worker would fail to start, it fails with the same message. It also fails if a
broker is not ready, or in a copy of production, whereas a worker would wait. A "not checked" line
names something that only a real start can show, and does not affect the exit code.

SIGINT, SIGTERM or SIGHUP stops the worker after the deliveries in progress. A second signal stops
it at once.

OTEL_EXPORTER_OTLP_ENDPOINT and the other OpenTelemetry variables enable tracing.`,
		Example: `  outbox run --group relay --sink https://example.com/events --webhook-secret-file /run/secrets/webhook
  outbox run --group relay --sink kafka://broker:9092
  outbox run --group hooks --sink receipts=https://example.com/events --sink analytics=https://example.org/in
  outbox run --group relay --sink nats://broker --database-url postgres://app@pgbouncer:6432/billing --listen-url postgres://app@db:5432/billing
  outbox run --group nightly --once --sink https://example.com/events
  OUTBOX_GROUP=relay OUTBOX_SINK=https://example.com/events outbox run`,
		Args: cli.NoArguments,
	}
	f := addRunFlags(cmd)
	help.UseTopics(app, cmd, FlagTopics)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return runWorker(app, cmd, f) }
	return cmd
}

// runWorker validates all flags, sets up the worker with its sinks, traces and HTTP endpoints, and
// runs it.
func runWorker(app *cli.App, cmd *cobra.Command, f *runFlags) error {
	target, targetErr := database.Resolve(app, cmd, &f.database)
	config, configErr := workerConfig(app, cmd, f, target)
	groupErr := f.setGroup(&config)
	var databaseName string
	if target != nil {
		databaseName = target.Database()
	}
	opened, sinkErr := sinks.Open(app, cmd, &f.sinks, config, databaseName, f.dryRun)
	passwords, passwordsErr := httpserve.ReadPasswords(f.console.PasswordFile)
	if err := errors.Join(targetErr, configErr, groupErr, sinkErr, passwordsErr); err != nil {
		return err
	}
	defer sinks.Close(opened)
	app.LogUnknownVariables(config.Log)

	var workerMetrics *metrics.Metrics
	if f.adminAddr != "" {
		workerMetrics = metrics.New()
		config.Observer = workerMetrics.Observer()
	}

	// The worker logs "ready" itself. Add the fields that only the command knows.
	var tracing bool
	config.Log = config.Log.Hook(zerolog.HookFunc(func(line *zerolog.Event, _ zerolog.Level, message string) {
		if message == "ready" {
			line.Str("version", release.Version).
				Str("sink", sinks.Describe(opened)).
				Bool("signed", sinks.AllSigned(opened)).
				Str("server", target.Server()).
				Str("database", target.Database()).
				Bool("traces", tracing)
		}
	}))
	worker, err := outbox.NewWorker(config)
	if err != nil {
		return cli.UsageError(err)
	}
	if err := f.sinks.Subscribe(worker, opened); err != nil {
		return err
	}

	stdout := sinks.FindStdout(opened)
	if stdout != nil {
		if err := terminatePartialLine(app.Stdout); err != nil {
			return err
		}
	}

	traces := telemetry.Open(cmd.Context(), app.Env, func(change string, err error) {
		line := config.Log.Info()
		if err != nil {
			line = config.Log.Warn().Err(err)
		}
		line.Msg(change)
	})

	tracing = traces != nil
	worker.Use(traces.Middleware())
	var endpoints http.Handler
	if f.adminAddr != "" {
		console, closePool, err := httpserve.OpenConsole(cmd.Context(), target, &f.console, passwords,
			f.adminAddr, config.Log)
		if err != nil {
			return err
		}
		defer closePool()
		endpoints = newEndpoints(worker, workerMetrics, console)
	}

	// A dry run shares all steps above. Each step below needs its counterpart in dryRun.
	if f.dryRun {
		defer traces.Close()
		return dryRun(cmd.Context(), app, f, target, worker, opened, tracing)
	}

	sinks.LogNotReady(cmd.Context(), config.Group, opened, config.Log)
	if endpoints != nil {
		stopServing, err := serveEndpoints(cmd.Context(), f.adminAddr, endpoints, config.Log)
		if err != nil {
			return err
		}
		defer stopServing()
	}

	deliver := worker.Run
	if f.once {
		deliver = func(ctx context.Context) error { return drainOnce(ctx, worker, config.Group, config.Log) }
	}
	err = supervise(cmd.Context(), worker, deliver, stdout)
	traces.Close()
	if err != nil {
		return f.explain(err, target)
	}
	config.Log.Info().Msg("stopped")
	return nil
}

// explain adds advice to a worker's error. A connection error is attributed to either --listen-url
// or the main URL.
func (f *runFlags) explain(err error, target *database.Target) error {
	main := target.Config.ConnConfig
	connect, ok := errors.AsType[*pgconn.ConnectError](err)
	if ok && f.listen != nil {
		if c := connect.Config; c.Host != main.Host || c.Port != main.Port || c.User != main.User || c.Database != main.Database {
			return f.listen.Explain(err)
		}
	}
	return target.Explain(database.ExplainPrivilege(err, main.User))
}
