package sinks

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

// Named is a sink with its subscriber name.
type Named struct {
	Name string
	sink.Sink
	signed bool // whether requests are signed; meaningful only for a webhook
}

func (s Named) isWebhook() bool {
	_, is := s.Sink.(*sink.Webhook)
	return is
}

// BrokerSchemes lists the URL schemes of the brokers that are linked into the CLI.
var BrokerSchemes = []sink.Scheme{kafka.Scheme, nats.Scheme, rabbitmq.Scheme, redis.Scheme}

// rejectFunc records a usage error. Its text follows the name by which the user has set the flag.
type rejectFunc func(flag, format string, args ...any)

// Open creates the sinks that the flags describe, and returns all validation errors joined.
// database is the name of the worker's database, for the default CloudEvents source.
func Open(app *cli.App, cmd *cobra.Command, f *Flags, worker outbox.Config, database string, dryRun bool) ([]Named, error) {
	var errs []error
	reject := func(flag, format string, args ...any) {
		errs = append(errs, cli.UsageErrorf("%s"+format, append([]any{app.FlagSource(flag)}, args...)...))
	}

	common := commonOptions(app, f, worker, database, reject)
	common.DryRun = dryRun
	if len(f.specs) == 0 {
		errs = append(errs, cli.UsageErrorf("run needs --sink: stdout, discard, an http:// or https:// address to post to, or that of a broker: see `outbox sinks`"))
		return nil, errors.Join(errs...)
	}

	var sinks []Named
	var hasWebhook, usesSource, hasStdout, afterInvalidURL bool
	taken := make(map[string]bool)
	for _, spec := range f.specs {
		name, spec := splitName(spec)
		sinkOptions := common
		sinkOptions.Webhook = f.overrides[cmp.Or(name, "webhook")].applyTo(common.Webhook)
		parsed, err := sink.Parse(spec, sinkOptions)
		if err != nil {
			// Do not report a word that follows an invalid URL. It may be the rest of a password
			// that contains a space.
			if isURL := strings.Contains(spec, "://"); isURL || !afterInvalidURL {
				reject("sink", ": %w", err)
				afterInvalidURL = isURL
			}
			continue
		}

		name = cmp.Or(name, parsed.Subscriber())
		switch {
		case taken[name]:
			reject("sink", ": two sinks are called %s. Give each a name of its own, such as --sink receipts=https://…",
				name)
		case len(name) > 200:
			reject("sink", ": a name can have at most 200 bytes")
		}
		taken[name] = true

		switch parsed.(type) {
		case *sink.Webhook:
			hasWebhook = true
			usesSource = true
		case sink.Checker: // a broker
			usesSource = true
		case *sink.Stdout:
			if hasStdout {
				reject("sink", ": there is only one standard output")
			}
			hasStdout = true
			usesSource = true
		}
		signed := len(sinkOptions.Webhook.Secrets)+len(sinkOptions.Webhook.SecretFiles) > 0
		sinks = append(sinks, Named{Name: name, Sink: parsed, signed: signed})
	}

	if len(sinks) < len(f.specs) {
		return nil, errors.Join(errs...)
	}

	for _, pair := range [][2]string{{"webhook-token-file", "sink-token-file"}, {"webhook-header", "sink-header"}} {
		if cmd.Flags().Changed(pair[0]) {
			f.checkOneHost(sinks, pair[0], pair[1], reject)
		}
	}

	errs = append(errs, f.checkMisnamed(app, sinks))

	// Reject flags that none of these sinks would use.
	f.overrides.check(sinks, reject)
	list := Describe(sinks)
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		// Ignoring the flag would let the user believe that requests are signed. A variable may be
		// meant for another worker.
		if !hasWebhook && flag.Changed && !app.SetByVariable(flag.Name) && strings.HasPrefix(flag.Name, "webhook-") {
			reject(flag.Name, " is only for an http:// or https:// sink, and %s is %s", app.FlagSource("sink"), list)
		}
	})

	if !usesSource && f.source != "" {
		reject("source", " is only for a sink that sends it, and %s is %s", app.FlagSource("sink"), list)
	}
	if hasStdout && cli.IsClosed(app.Stdout) {
		errs = append(errs, cli.UsageErrorf("standard output is closed, or is /dev/null opened for reading too: "+
			"events would be marked as published and reach nobody. Redirect it, or choose --sink discard"))
	}
	return sinks, errors.Join(errs...)
}

// checkMisnamed rejects an unknown variable that has the types of a sink that would get all types,
// or the secret of a webhook that would go unsigned.
func (f *Flags) checkMisnamed(app *cli.App, sinks []Named) error {
	for _, s := range sinks {
		own := f.overrides[s.Name]
		typesErr := app.RejectMisnamed("sink-types", func(name, value string) bool {
			return own.types == nil && strings.Contains(name, "TYPE") && strings.Contains(" "+value, " "+s.Name+"=")
		})
		unsigned := s.isWebhook() && !s.signed && !own.isSet("sink-secret") && !own.isSet("sink-secret-file")
		secretErr := app.RejectMisnamed("webhook-secret", func(name, value string) bool {
			return unsigned && strings.HasPrefix(name, "OUTBOX_WEBHOOK_") && strings.HasPrefix(value, "whsec_")
		})
		if err := errors.Join(typesErr, secretErr); err != nil {
			return err
		}
	}
	return nil
}

// checkOneHost rejects the flag common, which can hold a credential, if it would reach two hosts.
// It reaches each webhook that has no value of the flag override.
func (f *Flags) checkOneHost(sinks []Named, common, override string, reject rejectFunc) {
	reached := slices.DeleteFunc(slices.Clone(sinks), func(s Named) bool {
		return !s.isWebhook() || f.overrides[s.Name].isSet(override)
	})
	for _, s := range reached {
		if origin(s.String()) != origin(reached[0].String()) {
			reject(common, " would reach two hosts, those of the sinks %s and %s: use --%s for each sink that needs it",
				reached[0].Name, s.Name, override)
			return
		}
	}
}

// origin returns the scheme, host and port of a webhook. Another port can be another receiver, and
// another scheme can be plain text.
func origin(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return address
	}
	defaultPorts := map[string]string{"http": "80", "https": "443"}
	return u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), defaultPorts[u.Scheme]))
}

// commonOptions returns the options common to all sinks.
func commonOptions(app *cli.App, f *Flags, worker outbox.Config, database string, reject rejectFunc) sink.Options {
	o := sink.Options{
		Source:  cloudevent.DefaultSource(database),
		Stdout:  app.Stdout,
		Webhook: f.webhook,
		Schemes: BrokerSchemes,
		Log:     worker.Log,
	}

	if f.source != "" {
		if err := cloudevent.CheckSource(f.source); err != nil {
			reject("source", ": %w", err)
		} else {
			o.Source = f.source
		}
	}

	for _, secret := range f.webhook.Secrets {
		if strings.TrimSpace(secret) == "" { // Requests would silently go unsigned.
			reject("webhook-secret", " is empty")
		}
	}
	for _, name := range f.secretFiles {
		if err := AddSecretFile(&o.Webhook.SecretFiles, &o.Webhook.Secrets, name); err != nil {
			reject("webhook-secret-file", ": %w", err)
		}
	}

	o.Webhook.Version = release.Version
	o.Webhook.Structured = f.format.Value == "structured"
	o.Webhook.Timeout = worker.HandlerTimeout
	o.Webhook.Concurrency = worker.Concurrency
	return o
}

// Describe lists sinks for a message, with secrets redacted. It omits default names.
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
		if s.isWebhook() {
			signed = s.signed
			if !signed {
				break
			}
		}
	}
	return signed
}

// FindStdout returns the sink that prints to standard output, or nil.
func FindStdout(sinks []Named) *sink.Stdout {
	for _, s := range sinks {
		if stdout, ok := s.Sink.(*sink.Stdout); ok {
			return stdout
		}
	}
	return nil
}

// Close releases the connections of sinks.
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
