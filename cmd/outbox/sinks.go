package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

// namedSink is a sink with the subscriber that it serves.
type namedSink struct {
	subscriber string
	sink.Sink
	signed bool // if it is a webhook
}

// schemes are the sinks that have a module of their own.
var schemes = []sink.Scheme{kafka.Scheme, nats.Scheme, rabbitmq.Scheme, redis.Scheme}

// sinkName finds the name in front of a sink: receipts=https://example.com/events.
var sinkName = regexp.MustCompile(`^([\pL\pN][\pL\pN._-]*)=(.*)$`)

// splitSink returns the name in front of a sink, or "", and the rest.
func splitSink(spec string) (name, rest string) {
	if parts := sinkName.FindStringSubmatch(spec); parts != nil {
		return parts[1], parts[2]
	}
	return "", spec
}

// nextSink matches the text after a comma that begins another sink. Other commas belong to an
// address, such as those between brokers.
var nextSink = regexp.MustCompile(`(?i)^(stdout$|[\pL\pN][\pL\pN._-]*=([a-z+]+://|stdout$|discard$))`)

// splitSinks returns the sinks in a text, between white space or commas.
func splitSinks(text string) (specs []string) {
	fields := strings.Fields(values.Bare(text))
	for i, field := range fields {
		if i < len(fields)-1 {
			field = strings.TrimSuffix(field, ",")
		}
		if field != "" {
			specs = append(specs, splitAtCommas(values.Bare(field))...)
		}
	}
	for i, spec := range specs {
		_, rest := splitSink(spec)
		if isWordSink(spec) {
			specs[i] = strings.TrimSuffix(spec, rest) + strings.ToLower(rest)
		}
	}
	return specs
}

// splitAtCommas leaves an address whole if it has other addresses as its arguments.
func splitAtCommas(field string) []string {
	parts := strings.Split(field, ",")
	specs := []string{parts[0]}
	for _, part := range parts[1:] {
		if last := &specs[len(specs)-1]; isWordSink(*last) || nextSink.MatchString(part) && strings.Count(*last, "://") == 1 {
			specs = append(specs, part)
		} else {
			*last += "," + part
		}
	}
	return specs
}

// isWordSink reports whether a sink is one of those without an address.
func isWordSink(spec string) bool {
	_, rest := splitSink(spec)
	return strings.EqualFold(rest, "stdout") || strings.EqualFold(rest, "discard")
}

// openSinks returns the sinks, or everything that is wrong with them and their flags. addr is nil
// if the address is wrong.
func (a *app) openSinks(cmd *cobra.Command, f *runFlags, addr *address) ([]namedSink, error) {
	options, err := a.sinkOptions(f, addr)
	if len(f.sinks) == 0 {
		return nil, errors.Join(err, usageErrorf("run needs --sink: stdout, discard, an http:// or https:// address to post to, or that of a broker: see `outbox sinks`"))
	}
	errs := []error{err}
	refuse := func(flag, format string, args ...any) {
		errs = append(errs, usageErrorf("%s"+format, append([]any{a.spelled(flag)}, args...)...))
	}
	var sinks []namedSink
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
		sinks = append(sinks, namedSink{name, to, len(own.Webhook.Secrets)+len(own.Webhook.SecretFiles) > 0})
	}
	if len(sinks) < len(f.sinks) {
		return nil, errors.Join(errs...)
	}
	f.own.check(sinks, refuse)
	list := describeSinks(sinks)
	for _, flag := range []string{"webhook-header", "webhook-token-file", "webhook-format", "webhook-secret", "webhook-secret-file", "webhook-permanent"} {
		if !webhook && cmd.Flags().Changed(flag) { // somebody would believe that requests are signed
			refuse(flag, " is only for an http:// or https:// sink, and %s is %s", a.spelled("sink"), list)
		}
	}
	if !shown && f.source != "" {
		refuse("source", " is only for a sink that shows it, and %s is %s", a.spelled("sink"), list)
	}
	if stdout && isClosed(a.stdout) {
		errs = append(errs, usageErrorf("standard output is closed, or is /dev/null opened for reading too: "+
			"events would be marked as published and reach nobody. Redirect it, or choose --sink discard"))
	}
	return sinks, errors.Join(errs...)
}

// sinkOptions returns what all sinks have in common.
func (a *app) sinkOptions(f *runFlags, addr *address) (sink.Options, error) {
	var errs []error
	refuse := func(flag, format string, args ...any) {
		errs = append(errs, usageErrorf("%s"+format, append([]any{a.spelled(flag)}, args...)...))
	}
	o := sink.Options{Source: cloudevent.DefaultSource(""), Stdout: a.stdout, Webhook: f.webhook, Schemes: schemes, DryRun: f.dryRun}
	o.Log = newLogger(a.stderr, f.logLevel.value, f.logFormat.value)
	if addr != nil {
		o.Source = cloudevent.DefaultSource(addr.database())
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
		if err := addSecretFile(&o.Webhook.SecretFiles, &o.Webhook.Secrets, name); err != nil {
			refuse("webhook-secret-file", ": %w", err)
		}
	}
	o.Webhook.Log = o.Log
	o.Webhook.Version = buildVersion()
	o.Webhook.Structured = f.format.value == "structured"
	o.Webhook.Timeout = f.config.HandlerTimeout
	o.Webhook.Concurrency = f.config.Concurrency
	return o, errors.Join(errs...)
}

// describeSinks lists sinks, with the names that they do not have by themselves.
func describeSinks(sinks []namedSink) string {
	var texts []string
	for _, s := range sinks {
		text := redact.Addresses(s.String())
		if s.subscriber != s.Subscriber() {
			text = s.subscriber + "=" + text
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ", ")
}

// allSigned reports whether there are webhooks, and all of them sign their requests.
func allSigned(sinks []namedSink) (signed bool) {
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

// standardOutput returns the sink that prints; nil: none does.
func standardOutput(sinks []namedSink) *sink.Stdout {
	for _, s := range sinks {
		if stdout, ok := s.Sink.(*sink.Stdout); ok {
			return stdout
		}
	}
	return nil
}

// closeSinks gives back their connections.
func closeSinks(sinks []namedSink) {
	for _, s := range sinks {
		switch s := s.Sink.(type) {
		case *sink.Webhook:
			s.CloseIdleConnections()
		case sink.Closer:
			s.Close()
		}
	}
}

func newSinksCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "sinks",
		Short: "List where `outbox run` can deliver, with all options",
		Long: `List where ` + "`outbox run`" + ` can deliver, with the options that an address can have behind its "?". Put an address in quotes:
a shell reads "?" and "&" itself.`,
		Example: `  outbox sinks
  outbox run --sink 'kafka://a:9092,b:9092/outbox.event.{aggregate_type}?create=true' --dry-run`,
		Args: noArguments,
		RunE: func(*cobra.Command, []string) error {
			var text strings.Builder
			text.WriteString("stdout                print each event as a line of JSON\nhttps://host/path     post each event; also http://\ndiscard               do nothing, for measurements\n")
			for _, s := range schemes {
				fmt.Fprintf(&text, "\n%s\n", s.Example)
				for _, o := range s.Options {
					fmt.Fprintf(&text, "  %-14s %s", o.Name, o.Help)
					if o.Default != "" {
						fmt.Fprintf(&text, " (default %s)", o.Default)
					}
					text.WriteString("\n")
				}
			}
			return a.printf("%s", &text)
		},
	}
}
