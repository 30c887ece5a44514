package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/poller"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

const (
	// brokenPatience is how long the worker may take to mark what it has delivered, once standard
	// output is gone.
	brokenPatience = 2 * time.Second
	// settledInterval is how often the program checks whether the worker has done so.
	settledInterval = 10 * time.Millisecond
)

// runFlags are the flags of `outbox run`.
type runFlags struct {
	database    databaseFlags
	config      outbox.Config
	listen      *address // of --listen-url; nil: the main address
	sinks       []string
	own         perSink
	dryRun      bool
	once        bool
	since       moment
	source      string
	webhook     sink.WebhookConfig
	format      *choice // of webhooks
	secretFiles []string
	adminAddr   string
	console     consoleFlags
	ordering    *choice
	logLevel    *choice
	logFormat   *choice
}

func newRunCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run --sink [NAME=]stdout|discard|URL …",
		Short: "Deliver events as they are committed",
		Long: `Deliver events as they are committed: at least once, and in order per aggregate. The sink says where to:

  stdout     print each event as a line of JSON (CloudEvents 1.0), and wait if the reader pauses
  URL        post it to an http or https address. 2xx means delivered. 410, 413 and 422 mean that the receiver refuses the
             event for good, which makes it a dead letter. 429 slows the sink down. Every other answer is retried
  BROKER     give it to a broker: kafka://, nats://, amqp:// or redis://. ` + "`outbox sinks`" + ` lists their options
  discard    do nothing, for measurements

With several sinks, each makes its own progress: one that is away delays no other.

You can run several replicas: they share the work, and each runs --concurrency handlers. All need the same sinks. A
program with other sinks needs a --group of its own. To look at events without taking them, use ` + "`outbox tail`" + `.

SIGINT, SIGTERM or SIGHUP stops the worker after the deliveries in progress. A second signal stops it at once.

OTEL_EXPORTER_OTLP_ENDPOINT and the other variables of OpenTelemetry switch on traces.`,
		Example: `  outbox run --sink stdout
  outbox run --sink https://example.com/events --webhook-secret-file /run/secrets/webhook
  outbox run --sink receipts=https://example.com/events --sink analytics=https://example.org/in
  outbox run --sink stdout --database-url postgres://app@pgbouncer:6432/billing --listen-url postgres://app@db:5432/billing
  outbox run --once --sink https://example.com/events
  outbox run --group relay --sink kafka://broker:9092
  OUTBOX_SINK=stdout OUTBOX_LOG_LEVEL=debug outbox run`,
		Args: noArguments,
	}
	f := addRunFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return a.runWorker(cmd, f) }
	return cmd
}

func addRunFlags(cmd *cobra.Command) *runFlags {
	f := &runFlags{own: make(perSink), config: outbox.Config{
		BatchSize:            poller.DefaultBatchSize,
		MaxBatchSize:         poller.DefaultMaxBatchSize,
		MaxBatchBytes:        poller.DefaultMaxBatchBytes,
		Concurrency:          poller.DefaultConcurrency,
		HandlerTimeout:       dispatch.DefaultTimeout,
		ShutdownGrace:        poller.DefaultShutdownGrace,
		MaxAttempts:          dispatch.DefaultMaxAttempts,
		PollInterval:         poller.DefaultPollInterval,
		DegradedPollInterval: poller.DefaultDegradedPollInterval,
		Retention:            admin.DefaultRetention,
	}}
	c := &f.config
	flags := cmd.Flags()
	flags.Func("sink", "where events go: stdout, discard, or the `URL` of a receiver or broker; required. "+
		"Repeat it for several, with a name for each: receipts=https://…", func(s string) error {
		f.sinks = append(f.sinks, splitSinks(s)...)
		return nil
	})
	f.own.add(cmd)
	flags.BoolVar(&f.dryRun, "dry-run", false, "check what a worker needs to start, say what would be delivered where and what was not checked, and stop")
	onlyAsFlags(flags, "dry-run")
	flags.BoolVar(&f.once, "once", false, "deliver the events that are due, and exit; the exit code is 75 if another worker is at work")
	f.database.add(cmd)
	flags.StringVar(&c.ListenURL, "listen-url", "", "a direct database `URL`, if --database-url is that of a transaction pooler")
	flags.BoolVar(&c.Pooled, "pooled", false, "work through a transaction pooler alone: poll for events, and let one replica work while the others stand by")
	flags.StringVar(&f.source, "source", "", "the CloudEvents source of every event, a `URI` or path (default /outbox/<database>)")
	flags.Func("webhook-header", "an additional `header`, such as 'X-Api-Key: …'. 'X-Api-Key: @FILE' takes the value from a file. Repeat it for several", func(s string) error {
		return addHeaders(&f.webhook, s)
	})
	flags.Func("webhook-token-file", "a `file` with a bearer token. It is read for each request, so a new token works at once", func(name string) error {
		return setTokenFile(&f.webhook, name)
	})
	f.format = choiceFlag(cmd, "webhook-format", "", message.Format.Default, message.Format.Help, message.Formats...)
	flags.StringArrayVar(&f.webhook.Secrets, "webhook-secret", nil, "sign requests with this `secret` (whsec_…). Repeat it while receivers change theirs. "+
		"Other users of the machine can see flags: a variable or a file is safer")
	flags.StringArrayVar(&f.secretFiles, "webhook-secret-file", nil, "a `file` with such secrets, separated by white space. It is read for each request")
	flags.Func("webhook-permanent", "HTTP `statuses` that make a dead letter at once, such as 400,410,422, or none (default 410,413,422)", func(s string) (err error) {
		f.webhook.Permanent, err = parseStatuses(s)
		return err
	})
	flags.Var((*number)(&c.BatchSize), "batch-size", "rows per fetch without a backlog")
	flags.Var((*number)(&c.MaxBatchSize), "max-batch-size", "rows per fetch at most")
	flags.Var((*size)(&c.MaxBatchBytes), "max-batch-bytes", "bytes of payloads per fetch; memory can hold four times as much")
	flags.Var((*number)(&c.Concurrency), "concurrency", "how many aggregates a sink gets at once, in each replica")
	flags.BoolVar(&c.DurableMarks, "durable-marks", false, "wait for fsync when marking events as published. "+
		"Without it, a crash of the server can repeat the deliveries of its last 0.6 s")
	flags.Var((*duration)(&c.HandlerTimeout), "handler-timeout", "how long one delivery may take; standard output may take longer")
	flags.Var((*duration)(&c.ShutdownGrace), "shutdown-grace", "how long deliveries may go on after the first signal")
	flags.Var((*number)(&c.MaxAttempts), "max-attempts", "how many failures make an event a dead letter")
	flags.Var((*duration)(&c.PollInterval), "poll-interval", "how often to poll while notifications arrive")
	flags.Var((*duration)(&c.DegradedPollInterval), "degraded-poll-interval", "how often to poll while they do not")
	flags.BoolVar(&c.Audit, "audit", false, "copy every published event to audit.events: see outbox audit")
	flags.Func("archive-at", "delete old events daily at this time (`HH:MM`); you can also run outbox archive from cron", func(s string) error {
		if _, _, err := values.TimeOfDay(s); err != nil && s != "" {
			return fmt.Errorf("%s %w", quoteValue(s), err)
		}
		c.ArchiveAt = s
		return nil
	})
	flags.Func("archive-zone", "the time `zone` of --archive-at, such as Europe/Berlin (default UTC)", func(s string) error {
		if _, err := time.LoadLocation(s); err != nil || s == "" || s == "Local" {
			return fmt.Errorf("%s is not a time zone, such as UTC or Europe/Berlin", quoteValue(s))
		}
		c.ArchiveZone = s
		return nil
	})
	flags.Var((*duration)(&c.Retention), "retention", "how old events must be for --archive-at, counted from when they were published")
	flags.Func("admin-addr", "serve the console, /metrics (Prometheus), /livez and /readyz at this `host:port`; :9090 is for this machine only", func(s string) (err error) {
		f.adminAddr, err = parseAdminAddress(s)
		return err
	})
	f.console.add(cmd)
	addLaneCapFlag(cmd, c)
	flags.StringVar(&f.config.Group, "group", "", "name this program, so that several programs each get all events of one outbox")
	flags.Var(&f.since, "since", "at a subscriber's first start in a --group, also deliver the events published since then (30d, 2026-12-01)")
	flags.BoolVar(&f.config.Single, "single", false, "let one replica work while the others stand by, instead of sharing the aggregates")
	f.ordering = choiceFlag(cmd, "ordering", "", "per-aggregate", "whether later events of an aggregate wait for a failed one", "per-aggregate", "none")
	f.logLevel = choiceFlag(cmd, "log-level", "", "info", "the least important lines to log", "trace", "debug", "info", "warn", "error")
	f.logFormat = choiceFlag(cmd, "log-format", "", "auto", "auto means console on a terminal, and else json", "auto", "json", "console")
	return f
}

// setGroup checks --group and --since.
func (f *runFlags) setGroup(config *outbox.Config) error {
	if err := groups.CheckName(f.config.Group); err != nil {
		return usageErrorf("--group: %v", err)
	}
	config.Since = f.since.Time
	if f.config.Group == "" && !f.since.IsZero() {
		return usageErrorf("--since needs --group; without a group, `outbox subscriber replay` sends earlier events")
	}
	return nil
}

func (a *app) runWorker(cmd *cobra.Command, f *runFlags) error {
	addr, addrErr := a.address(cmd, &f.database)
	config, configErr := a.workerConfig(cmd, f, addr)
	groupErr := f.setGroup(&config)
	sinks, sinkErr := a.openSinks(cmd, f, addr)
	how, tracesErr := a.tracesWanted()
	people, peopleErr := readPeople(f.console.passwordFile)
	if err := errors.Join(addrErr, configErr, groupErr, sinkErr, tracesErr, peopleErr); err != nil {
		return err
	}
	defer closeSinks(sinks)
	f.own.warn(config.Log)
	var measured *metrics.Metrics
	if f.adminAddr != "" {
		measured = metrics.New()
		config.Observer = measured.Observer()
	}
	worker, err := outbox.NewWorker(config)
	if err != nil {
		return &usageError{err}
	}
	for _, s := range sinks {
		if err := f.own[s.subscriber].subscribe(worker, s, config.HandlerTimeout); err != nil {
			return err
		}
	}
	stdout := standardOutput(sinks)
	if stdout != nil {
		if err := endCutLine(a.stdout); err != nil {
			return err
		}
	}
	spans, err := openTraces(cmd.Context(), how, func(change string, err error) {
		line := config.Log.Info()
		if err != nil {
			line = config.Log.Warn().Err(err)
		}
		line.Msg(change)
	})
	if err != nil {
		return err
	}
	worker.Use(spans.middleware())
	var endpoints http.Handler
	if f.adminAddr != "" {
		console, closePool, err := addr.openConsole(cmd.Context(), &f.console, people, f.adminAddr, config.Log)
		if err != nil {
			return err
		}
		defer closePool()
		endpoints = handleEndpoints(worker, measured, console)
	}

	// A dry run shares all steps above. Each step below needs its counterpart in dryRun.
	if f.dryRun {
		defer spans.close()
		return a.dryRun(cmd.Context(), f, addr, worker, sinks, spans != nil)
	}
	warnOfSinks(cmd.Context(), sinks, config.Log)
	if endpoints != nil {
		stopServing, err := serveEndpoints(cmd.Context(), f.adminAddr, endpoints, config.Log)
		if err != nil {
			return err
		}
		defer stopServing()
	}
	deliver := worker.Run
	if f.once {
		deliver = func(ctx context.Context) error { return drainOnce(ctx, worker, config.Log) }
	}
	err = work(cmd.Context(), worker, deliver, stdout, func() {
		config.Log.Info().Str("version", buildVersion()).Str("sink", describeSinks(sinks)).Bool("signed", allSigned(sinks)).
			Str("server", addr.server()).Str("database", addr.database()).Bool("traces", spans != nil).Msg("ready")
	})
	spans.close()
	if err != nil {
		return f.explain(err, addr)
	}
	config.Log.Info().Msg("stopped")
	return nil
}

// explain explains an error of the worker by the address that it is about.
func (f *runFlags) explain(err error, addr *address) error {
	main := addr.config.ConnConfig
	connect, ok := errors.AsType[*pgconn.ConnectError](err)
	if ok && f.listen != nil {
		if c := connect.Config; c.Host != main.Host || c.Port != main.Port || c.User != main.User || c.Database != main.Database {
			return f.listen.explain(err)
		}
	}
	return addr.explain(explainPrivilege(err, main.User))
}

// workerConfig returns the configuration, or everything that is wrong with it. addr is nil if the
// address is wrong.
func (a *app) workerConfig(cmd *cobra.Command, f *runFlags, addr *address) (outbox.Config, error) {
	c := f.config
	given := cmd.Flags().Changed
	// A default gives way to a limit that the user has set.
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
		errs = append(errs, usageErrorf("%s %d is more than %s %d", a.spelled("batch-size"), c.BatchSize, a.spelled("max-batch-size"), c.MaxBatchSize))
	}
	if c.DegradedPollInterval > c.PollInterval {
		errs = append(errs, usageErrorf("%s %s is longer than %s %s", a.spelled("degraded-poll-interval"), c.DegradedPollInterval, a.spelled("poll-interval"), c.PollInterval))
	}
	if c.ArchiveAt == "" {
		// OUTBOX_RETENTION may be meant for `outbox archive`.
		if given("archive-zone") || given("retention") && !a.fromEnvironment["retention"] {
			errs = append(errs, usageErrorf("%s and %s need --archive-at", a.spelled("archive-zone"), a.spelled("retention")))
		}
		c.Retention = 0
	}
	if f.once && c.ArchiveAt != "" {
		errs = append(errs, usageErrorf("%s does not wait for %s: run `outbox archive` instead", a.spelled("once"), a.spelled("archive-at")))
	}
	if c.Pooled && c.ListenURL != "" {
		errs = append(errs, usageErrorf("%s is for databases without a direct address: leave it out, or %s", a.spelled("pooled"), a.spelled("listen-url")))
	}
	if c.ListenURL != "" {
		var err error
		f.listen, err = parseAddress(c.ListenURL, a.spelled("listen-url"))
		errs = append(errs, err)
	}
	if addr != nil {
		c.DatabaseURL = addr.url
		c.ConnectTimeout = addr.config.ConnConfig.ConnectTimeout
	}
	if f.ordering.value == "none" {
		c.Ordering = outbox.NoOrdering
	}
	c.Setup = withoutPasswords(f.sinks)
	c.Log = newLogger(a.stderr, f.logLevel.value, f.logFormat.value)
	return c, errors.Join(errs...)
}

// withoutPasswords returns the addresses of sinks with their options, since those can name a topic.
// A password may change while replicas are replaced.
func withoutPasswords(sinks []string) string {
	var list []string
	for _, spec := range sinks {
		name, address := splitSink(spec)
		if u, err := url.Parse(address); err == nil {
			u.User = nil
			address = u.String()
		}
		list = append(list, name+"="+address)
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

// work runs deliver until that returns or standard output breaks. It calls ready when the worker
// is.
func work(ctx context.Context, worker *outbox.Worker, deliver func(context.Context) error, stdout *sink.Stdout, ready func()) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- deliver(ctx) }()

	var broken <-chan struct{} // only standard output can break
	if stdout != nil {
		broken = stdout.Closed()
	}
	becameReady := worker.Ready()
	for {
		select {
		case err := <-ended:
			if stdout != nil && stdout.Err() != nil { // it broke during a graceful stop
				return errors.Join(stdout.Err(), err)
			}
			return err
		case <-becameReady:
			ready()
			becameReady = nil
		case <-broken:
			stop()
			waitUntilSettled(ended, func() int { return worker.Health().Unsettled })
			return fmt.Errorf("standard output is gone; events that were not printed stay for the next run: %w", stdout.Err())
		}
	}
}

// waitUntilSettled waits until the worker has marked the printed events. The end of the worker
// would take longer, because handlers still wait for standard output.
func waitUntilSettled(ended <-chan error, unsettled func() int) {
	for began := time.Now(); unsettled() > 0 && time.Since(began) < brokenPatience; {
		select {
		case <-ended:
			return
		case <-time.After(settledInterval):
		}
	}
}

// endCutLine ends the last line of a file that the sink appends to, if an earlier run broke off in
// the middle. Otherwise the first event would continue that line.
func endCutLine(stream any) error {
	file, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return nil // a pipe has no end to look at
	}
	content, err := os.Open(file.Name()) // the stream itself is open for writing only
	if err != nil {
		return nil
	}
	defer content.Close()
	last := make([]byte, 1)
	if _, err := content.ReadAt(last, info.Size()-1); err != nil || last[0] == '\n' {
		return nil
	}
	_, err = file.WriteString("\n")
	return outputError(err)
}
