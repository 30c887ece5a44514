package sinks

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// sinkSettings are the values that the flags --sink-… give to one sink.
type sinkSettings struct {
	given       []string // names of flags
	types       []string
	rate        flagtype.Rate
	concurrency flagtype.PositiveInt
	omitKey     bool
	webhook     sink.WebhookConfig
}

// sinkFlag is a flag whose values are NAME=VALUE.
type sinkFlag struct {
	name, usage   string
	noun, example string         // for a value of another shape
	webhook       bool           // only webhooks take it
	secret        bool           // no error may quote it, and "none" takes the default away
	between       *regexp.Regexp // its first group divides several values; nil: spaces and commas do
	set           func(s *sinkSettings, value string) error
}

var (
	betweenWords   = regexp.MustCompile(`(\s*,\s*|\s+)`)
	betweenNames   = regexp.MustCompile(`(\s*,?\s+)[\pL\pN._-]+=`)
	betweenHeaders = regexp.MustCompile(`(,?\s+)[\pL\pN._-]+=(?:[\w-]+:|none\b)`)
)

var sinkFlags = []sinkFlag{
	{
		name: "sink-types", noun: "types", example: "receipts=InvoicePaid,InvoiceVoided", between: betweenNames,
		usage: "the only `types` of event that a sink gets: 'receipts=InvoicePaid,Order*'. Repeat it for several sinks. " +
			"Without it a sink gets all types, but no events that were received from other services",
		set: (*sinkSettings).addTypes,
	},
	{
		name: "sink-rate", noun: "rate", example: "receipts=20/s",
		usage: "the highest `rate` of events for a sink, in each replica: receipts=20/s, 600/m or 5/10s",
		set:   func(s *sinkSettings, value string) error { return s.rate.Set(value) },
	},
	{
		name: "sink-concurrency", noun: "concurrency", example: "receipts=4",
		usage: "a sink's own `number` in place of --concurrency: receipts=4",
		set:   func(s *sinkSettings, value string) error { return s.concurrency.Set(value) },
	},
	{
		name: "sink-aggregate-key", noun: "setting", example: "receipts=false",
		usage: "a `setting` that says whether a sink sends the aggregate's own key, as it does by default. " +
			"For keys that are personal data: receipts=false",
		set: (*sinkSettings).setAggregateKey,
	},
	{
		name: "sink-secret", noun: "secret", example: "receipts=whsec_…", webhook: true, secret: true,
		usage: "a webhook's own `secret` in place of the common ones: receipts=whsec_…, or receipts=none",
		set: func(s *sinkSettings, value string) error {
			s.webhook.Secrets = append(s.webhook.Secrets, value)
			return nil
		},
	},
	{
		name: "sink-secret-file", noun: "file", example: "receipts=/run/secrets/receipts", webhook: true, secret: true, between: betweenNames,
		usage: "a `file` with a webhook's own secrets: receipts=/run/secrets/receipts",
		set: func(s *sinkSettings, value string) error {
			return AddSecretFile(&s.webhook.SecretFiles, &s.webhook.Secrets, value)
		},
	},
	{
		name: "sink-token-file", noun: "file", example: "receipts=/run/secrets/token", webhook: true, secret: true, between: betweenNames,
		usage: "a webhook's own `file` in place of --webhook-token-file: receipts=/run/secrets/token, or receipts=none",
		set:   func(s *sinkSettings, value string) error { return setTokenFile(&s.webhook, value) },
	},
	{
		name: "sink-header", noun: "header", example: "'receipts=X-Api-Key: …'", webhook: true, secret: true, between: betweenHeaders,
		usage: "a webhook's own `header` in place of all of --webhook-header: 'receipts=X-Api-Key: @FILE', or receipts=none",
		set:   func(s *sinkSettings, value string) error { return addHeaders(&s.webhook, value) },
	},
	{
		name: "sink-format", noun: "format", example: "receipts=structured", webhook: true,
		usage: "a webhook's own `format` in place of --webhook-format: receipts=structured. A broker has ?format= in its address",
		set: func(s *sinkSettings, value string) error {
			format := flagtype.Choice{Options: message.Formats}
			err := format.Set(value)
			s.webhook.Structured = format.Value == "structured"
			return err
		},
	},
}

func (s *sinkSettings) addTypes(list string) error {
	for _, t := range values.List(list) {
		switch {
		case t == "":
			return errors.New("an event type is empty: put one comma between types")
		case strings.ContainsFunc(t, unicode.IsSpace):
			return fmt.Errorf("%s has a space: put a comma between types, or * for a space in a type", cli.Quote(t))
		}
		s.types = append(s.types, t)
	}
	return nil
}

func (s *sinkSettings) setAggregateKey(value string) error {
	send, err := values.Bool(value)
	if err != nil {
		return fmt.Errorf("%s is not true or false", cli.Quote(value))
	}
	s.omitKey = !send
	return nil
}

// split returns the values in a text: a variable holds those of all sinks.
func (f sinkFlag) split(text string) (specs []string) {
	text = values.Bare(text)
	from := 0
	if text == "" && !f.secret {
		return nil
	}
	for _, at := range cmp.Or(f.between, betweenWords).FindAllStringSubmatchIndex(text, -1) {
		specs = append(specs, text[from:at[2]])
		from = at[3]
	}
	return append(specs, text[from:])
}

// quote quotes a part of a value, unless that can be a secret.
func (f sinkFlag) quote(text, instead string) string {
	if f.secret {
		return instead
	}
	return cli.Quote(text)
}

// perSink has the settings of sinks by their names.
type perSink map[string]sinkSettings

func (p perSink) add(cmd *cobra.Command) {
	for _, f := range sinkFlags {
		cmd.Flags().Func(f.name, f.usage, func(text string) error { return p.set(f, text) })
	}
}

func (p perSink) set(f sinkFlag, text string) error {
	for _, spec := range f.split(text) {
		name, value, _ := strings.Cut(spec, "=")
		if name == "" || value == "" {
			return fmt.Errorf("%s is not the name of a sink and its %s, such as %s", f.quote(spec, "the value"), f.noun, f.example)
		}
		s := p[name]
		if !f.secret || value != "none" {
			if err := f.set(&s, value); err != nil {
				return err
			}
		}
		s.given = append(s.given, f.name)
		p[name] = s
	}
	return nil
}

// check refuses settings that no sink would use.
func (p perSink) check(sinks []Named, refuse func(flag, format string, args ...any)) {
	var names []string
	for _, s := range sinks {
		names = append(names, s.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		for _, t := range p[name].types {
			if other, _ := splitSink(t); slices.Contains(names, other) {
				refuse("sink-types", ": %s= stands among the types of another sink: put a space before it", other)
			}
		}
		for _, f := range sinkFlags {
			if !p[name].has(f.name) {
				continue
			}
			if i := slices.Index(names, name); i < 0 {
				refuse(f.name, ": there is no sink %s, only %s", f.quote(name, "of that name"), strings.Join(names, ", "))
			} else if _, webhook := sinks[i].Sink.(*sink.Webhook); f.webhook && !webhook {
				refuse(f.name, " is only for an http:// or https:// sink, and %s is none", name)
			}
		}
	}
}

// warn logs types that look like several. A type may have any character, so they are not refused.
func (p perSink) warn(log zerolog.Logger) {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		for _, t := range p[name].types {
			if strings.ContainsAny(t, ";|") {
				log.Warn().Str("subscriber", name).Str("event_type", t).Msg("type_looks_like_a_list: put a comma between types")
			}
		}
	}
}

func (s sinkSettings) has(flag string) bool { return slices.Contains(s.given, flag) }

// over returns the configuration of a webhook. Each of its own settings replaces the common one
// whole, so that a receiver gets no credentials of another.
func (s sinkSettings) over(c sink.WebhookConfig) sink.WebhookConfig {
	if s.has("sink-secret") || s.has("sink-secret-file") {
		c.Secrets = s.webhook.Secrets
		c.SecretFiles = s.webhook.SecretFiles
	}
	if s.has("sink-token-file") {
		c.Token = s.webhook.Token
	}
	if s.has("sink-header") {
		c.Header = s.webhook.Header
		c.HeaderFiles = s.webhook.HeaderFiles
	}
	if s.has("sink-format") {
		c.Structured = s.webhook.Structured
	}
	c.Concurrency = cmp.Or(int(s.concurrency), c.Concurrency)
	return c
}

// subscribe subscribes a sink to its types. timeout is that of --handler-timeout.
func (s sinkSettings) subscribe(worker *outbox.Worker, to Named, timeout time.Duration) error {
	var options []outbox.SubscribeOption
	if s.types != nil { // also received events, if it is "*"
		options = append(options, outbox.WithReceived(true))
	}
	if _, ok := to.Sink.(*sink.Webhook); ok {
		// The webhook's own timeout comes first, and says that the receiver has not answered.
		options = append(options, outbox.WithTimeout(timeout+time.Second))
	}
	if s.has("sink-rate") {
		options = append(options, outbox.WithRate(int(s.rate.Events), time.Duration(s.rate.Per)))
	}
	if s.has("sink-concurrency") {
		options = append(options, outbox.WithConcurrency(int(s.concurrency)))
	}
	handler := to.Sink
	if s.omitKey {
		handler = sink.WithoutAggregateKey(handler)
	}
	for _, t := range s.patterns() {
		if err := worker.Subscribe(t, to.Name, handler, options...); err != nil {
			return cli.UsageError(err)
		}
	}
	return nil
}

// patterns returns the types that a sink subscribes to, each once.
func (s sinkSettings) patterns() []string {
	if s.types == nil {
		return []string{outbox.AnyType}
	}
	return slices.Compact(slices.Sorted(slices.Values(s.types)))
}
