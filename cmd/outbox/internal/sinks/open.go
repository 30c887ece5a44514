package sinks

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

// Named is a sink with the subscriber that it serves.
type Named struct {
	Name string
	sink.Sink
	signed bool // if it is a webhook
}

// BrokerSchemes are the sinks that have a module of their own.
var BrokerSchemes = []sink.Scheme{kafka.Scheme, nats.Scheme, rabbitmq.Scheme, redis.Scheme}

// WorkerSettings are the settings of the worker that also apply to its sinks.
type WorkerSettings struct {
	Database       string // the database's name, for the default CloudEvents source
	Log            zerolog.Logger
	DryRun         bool
	HandlerTimeout time.Duration
	Concurrency    int
}

// Open returns the sinks, or everything that is wrong with them and their flags. addr is nil
// if the address is wrong.
func Open(app *cli.App, cmd *cobra.Command, f *Flags, worker WorkerSettings) ([]Named, error) {
	options, err := sinkOptions(app, f, worker)
	if len(f.sinks) == 0 {
		return nil, errors.Join(err, cli.UsageErrorf("run needs --sink: stdout, discard, an http:// or https:// address to post to, or that of a broker: see `outbox sinks`"))
	}
	errs := []error{err}
	refuse := func(flag, format string, args ...any) {
		errs = append(errs, cli.UsageErrorf("%s"+format, append([]any{app.FlagSource(flag)}, args...)...))
	}
	var sinks []Named
	var webhook, shown, stdout, wrongAddress bool
	taken := make(map[string]bool)
	for _, spec := range f.sinks {
		name, spec := splitSink(spec)
		own := options
		own.Webhook = f.own[cmp.Or(name, "webhook")].over(options.Webhook)
		to, err := sink.Parse(spec, own)
		if err != nil {
			// A word after a wrong address can be a part of its password, which had a space.
			if isAddress := strings.Contains(spec, "://"); isAddress || !wrongAddress {
				refuse("sink", ": %w", err)
				wrongAddress = isAddress
			}
			continue
		}
		if name == "" {
			name = to.Subscriber()
		}
		switch {
		case taken[name]:
			refuse("sink", ": two sinks are called %s. Give each a name of its own, such as --sink receipts=https://…", name)
		case len(name) > 200:
			refuse("sink", ": a name can have 200 bytes")
		}
		taken[name] = true
		switch to.(type) {
		case *sink.Webhook:
			webhook = true
			shown = true
		case sink.Checker: // a broker
			shown = true
		case *sink.Stdout:
			if stdout {
				refuse("sink", ": there is only one standard output")
			}
			stdout = true
			shown = true
		}
		sinks = append(sinks, Named{name, to, len(own.Webhook.Secrets)+len(own.Webhook.SecretFiles) > 0})
	}
	if len(sinks) < len(f.sinks) {
		return nil, errors.Join(errs...)
	}
	f.own.check(sinks, refuse)
	list := Describe(sinks)
	for _, flag := range []string{"webhook-header", "webhook-token-file", "webhook-format", "webhook-secret", "webhook-secret-file", "webhook-permanent"} {
		if !webhook && cmd.Flags().Changed(flag) { // somebody would believe that requests are signed
			refuse(flag, " is only for an http:// or https:// sink, and %s is %s", app.FlagSource("sink"), list)
		}
	}
	if !shown && f.source != "" {
		refuse("source", " is only for a sink that shows it, and %s is %s", app.FlagSource("sink"), list)
	}
	if stdout && cli.IsClosed(app.Stdout) {
		errs = append(errs, cli.UsageErrorf("standard output is closed, or is /dev/null opened for reading too: "+
			"events would be marked as published and reach nobody. Redirect it, or choose --sink discard"))
	}
	return sinks, errors.Join(errs...)
}

// sinkOptions returns what all sinks have in common.
func sinkOptions(app *cli.App, f *Flags, worker WorkerSettings) (sink.Options, error) {
	var errs []error
	refuse := func(flag, format string, args ...any) {
		errs = append(errs, cli.UsageErrorf("%s"+format, append([]any{app.FlagSource(flag)}, args...)...))
	}
	o := sink.Options{
		Source:  cloudevent.DefaultSource(worker.Database),
		Stdout:  app.Stdout,
		Webhook: f.webhook,
		Schemes: BrokerSchemes,
		DryRun:  worker.DryRun,
		Log:     worker.Log,
	}
	if f.source != "" {
		if err := cloudevent.CheckSource(f.source); err != nil {
			refuse("source", ": %w", err)
		} else {
			o.Source = f.source
		}
	}
	for _, secret := range f.webhook.Secrets {
		if strings.TrimSpace(secret) == "" { // requests would not be signed
			refuse("webhook-secret", " is empty")
		}
	}
	for _, name := range f.secretFiles {
		if err := AddSecretFile(&o.Webhook.SecretFiles, &o.Webhook.Secrets, name); err != nil {
			refuse("webhook-secret-file", ": %w", err)
		}
	}
	o.Webhook.Log = o.Log
	o.Webhook.Version = cli.Version()
	o.Webhook.Structured = f.format.Value == "structured"
	o.Webhook.Timeout = worker.HandlerTimeout
	o.Webhook.Concurrency = worker.Concurrency
	return o, errors.Join(errs...)
}

// Describe lists sinks, with the names that they do not have by themselves.
func Describe(sinks []Named) string {
	var texts []string
	for _, s := range sinks {
		text := redact.Addresses(s.String())
		if s.Name != s.Subscriber() {
			text = s.Name + "=" + text
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ", ")
}

// AllSigned reports whether there are webhooks, and all of them sign their requests.
func AllSigned(sinks []Named) (signed bool) {
	for _, s := range sinks {
		if _, webhook := s.Sink.(*sink.Webhook); webhook {
			signed = s.signed
			if !signed {
				break
			}
		}
	}
	return signed
}

// FindStdout returns the sink that prints; nil: none does.
func FindStdout(sinks []Named) *sink.Stdout {
	for _, s := range sinks {
		if stdout, ok := s.Sink.(*sink.Stdout); ok {
			return stdout
		}
	}
	return nil
}

// Close gives back their connections.
func Close(sinks []Named) {
	for _, s := range sinks {
		switch s := s.Sink.(type) {
		case *sink.Webhook:
			s.CloseIdleConnections()
		case sink.Closer:
			s.Close()
		}
	}
}
