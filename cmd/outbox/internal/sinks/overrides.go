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

	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// overrides holds the values that the --sink-… flags set for one sink.
type overrides struct {
	given        map[string][]string // the distinct values of each flag that was set
	types        []string
	formerNames  []string
	declarations []declaration
	rate         flagtype.Rate
	concurrency  flagtype.PositiveInt
	retryDelays  []time.Duration
	maxAttempts  flagtype.PositiveInt
	omitKey      bool
	webhook      sink.WebhookConfig
}

// declaration says whether one of a sink's types, or each if eventType is empty, moves to it.
type declaration struct {
	eventType string
	option    outbox.SubscribeOption
}

// overrideFlag describes a per-sink flag. Its values have the form NAME=VALUE.
type overrideFlag struct {
	name, usage string
	// noun and example appear in the error for a malformed value.
	noun, example string
	// list lets one sink have several values.
	list bool
	// webhookOnly rejects the flag for other kinds of sink.
	webhookOnly bool
	// secret keeps the value out of errors, and lets "none" remove the common setting.
	secret bool
	// separator matches, in its first group, the text between two NAME=VALUE pairs. If it is nil,
	// spaces and commas separate them.
	separator *regexp.Regexp
	set       func(s *overrides, value string) error
}

var (
	betweenWords   = regexp.MustCompile(`(\s*,\s*|\s+)`)
	betweenNames   = regexp.MustCompile(`(\s*,?\s+)[\pL\pN._-]+=`)
	betweenLists   = regexp.MustCompile(`(\s*,\s*|\s+)[\pL\pN._-]+=`)
	betweenHeaders = regexp.MustCompile(`(,?\s+)[\pL\pN._-]+=(?:[\w-]+:|none\b)`)
)

var overrideFlags = []overrideFlag{
	{
		name:      "sink-types",
		noun:      "types",
		example:   "receipts=InvoicePaid,InvoiceVoided",
		list:      true,
		separator: betweenNames,
		usage: "limit a sink to these event `types`: 'receipts=InvoicePaid,Order*'. Repeat it for several sinks. " +
			"Without it a sink gets all types, but no events that were received from other services. " +
			"An unnamed sink is called webhook, kafka, nats, rabbitmq, redis, stdout or discard",
		set: (*overrides).addTypes,
	},
	{
		name:    "sink-former-name",
		noun:    "former name",
		example: "receipts=webhook",
		list:    true,
		usage:   "the `name` that a sink had before this deploy, whose progress it continues: receipts=webhook",
		set: func(s *overrides, value string) error {
			s.formerNames = append(s.formerNames, value)
			return nil
		},
	},
	{
		name:    "sink-former-subscriber",
		noun:    "former subscriber",
		example: "refunds=ledger",
		list:    true,
		usage: "the `sink` from which this deploy moves types, with their progress: " +
			"refunds=ledger, or refunds=ledger:RefundIssued for one of its --sink-types",
		set: func(s *overrides, value string) error { return s.declare(value, outbox.WithFormerSubscriber) },
	},
	{
		name:    "sink-unrelated-subscriber",
		noun:    "unrelated subscriber",
		example: "audit=ledger",
		list:    true,
		usage: "a `sink` that loses types which this sink gains, although they must not move: " +
			"audit=ledger, or audit=ledger:RefundIssued for one of its --sink-types",
		set: func(s *overrides, value string) error { return s.declare(value, outbox.WithUnrelatedSubscriber) },
	},
	{
		name:    "sink-rate",
		noun:    "rate",
		example: "receipts=20/s",
		usage:   "a sink's `rate` limit, per replica: receipts=20/s, 600/m or 5/10s",
		set:     func(s *overrides, value string) error { return s.rate.Set(value) },
	},
	{
		name:    "sink-concurrency",
		noun:    "concurrency",
		example: "receipts=4",
		usage:   "a `number` that overrides --concurrency for one sink: receipts=4",
		set:     func(s *overrides, value string) error { return s.concurrency.Set(value) },
	},
	{
		name:      "sink-retry-delays",
		noun:      "delays",
		example:   "receipts=1s,10s,1m",
		separator: betweenLists,
		usage:     "`delays` that override --retry-delays for one sink: receipts=1s,10s,1m",
		set: func(s *overrides, value string) (err error) {
			s.retryDelays, err = flagtype.ParseDelays(value)
			return err
		},
	},
	{
		name:    "sink-max-attempts",
		noun:    "number of attempts",
		example: "receipts=20",
		usage:   "a `number` that overrides --max-attempts for one sink: receipts=20",
		set:     func(s *overrides, value string) error { return s.maxAttempts.Set(value) },
	},
	{
		name:    "sink-aggregate-key",
		noun:    "setting",
		example: "receipts=false",
		usage: "a `setting` for whether a sink sends the aggregate key, as it does by default. " +
			"For keys that are personal data: receipts=false",
		set: (*overrides).setAggregateKey,
	},
	{
		name:        "sink-secret",
		noun:        "secret",
		example:     "receipts=whsec_…",
		list:        true,
		webhookOnly: true,
		secret:      true,
		usage:       "a `secret` that replaces the common secrets for one webhook: receipts=whsec_…, or receipts=none",
		set: func(s *overrides, value string) error {
			s.webhook.Secrets = append(s.webhook.Secrets, value)
			return nil
		},
	},
	{
		name:        "sink-secret-file",
		noun:        "file",
		example:     "receipts=/run/secrets/receipts",
		list:        true,
		webhookOnly: true,
		secret:      true,
		separator:   betweenNames,
		usage:       "a `file` with the secrets of one webhook: receipts=/run/secrets/receipts",
		set: func(s *overrides, value string) error {
			return AddSecretFile(&s.webhook.SecretFiles, &s.webhook.Secrets, value)
		},
	},
	{
		name:        "sink-token-file",
		noun:        "file",
		example:     "receipts=/run/secrets/token",
		webhookOnly: true,
		secret:      true,
		separator:   betweenNames,
		usage:       "a `file` that overrides --webhook-token-file for one webhook: receipts=/run/secrets/token, or receipts=none",
		set:         func(s *overrides, value string) error { return setTokenFile(&s.webhook, value) },
	},
	{
		name:        "sink-header",
		noun:        "header",
		example:     "'receipts=X-Api-Key: …'",
		list:        true,
		webhookOnly: true,
		secret:      true,
		separator:   betweenHeaders,
		usage:       "a `header` that replaces every --webhook-header for one webhook: 'receipts=X-Api-Key: @FILE', or receipts=none",
		set:         func(s *overrides, value string) error { return addHeaders(&s.webhook, value) },
	},
	{
		name:        "sink-format",
		noun:        "format",
		example:     "receipts=structured",
		webhookOnly: true,
		usage:       "a `format` that overrides --webhook-format for one webhook: receipts=structured. For a broker, add ?format= to its URL",
		set: func(s *overrides, value string) error {
			format := flagtype.Choice{Options: message.Formats}
			err := format.Set(value)
			s.webhook.Structured = format.Value == "structured"
			return err
		},
	},
}

func (s *overrides) addTypes(list string) error {
	for _, t := range values.List(list) {
		switch {
		case t == "":
			return errors.New("an event type is empty: put one comma between types")
		case strings.ContainsFunc(t, unicode.IsSpace):
			return fmt.Errorf("%s has a space: put a comma between types, or * for a space in a type", cli.Quote(t))
		case strings.ContainsAny(t, ";|"):
			return fmt.Errorf("%s looks like a list: put a comma between types, or * for a ; or | in a type", cli.Quote(t))
		}
		s.types = append(s.types, t)
	}
	return nil
}

func (s *overrides) declare(value string, option func(subscriber string) outbox.SubscribeOption) error {
	giver, eventType, hasType := strings.Cut(value, ":")
	if giver == "" || hasType && eventType == "" {
		return fmt.Errorf("%s is not SINK or SINK:TYPE", cli.Quote(value))
	}
	s.declarations = append(s.declarations, declaration{eventType, option(giver)})
	return nil
}

func (s *overrides) setAggregateKey(value string) error {
	send, err := values.Bool(value)
	if err != nil {
		return fmt.Errorf("%s is not true or false", cli.Quote(value))
	}
	s.omitKey = !send
	return nil
}

// split returns the NAME=VALUE pairs in text. One environment variable holds the pairs of all
// sinks.
func (f overrideFlag) split(text string) (specs []string) {
	text = values.Bare(text)
	from := 0
	if text == "" && !f.secret {
		return nil
	}
	for _, at := range cmp.Or(f.separator, betweenWords).FindAllStringSubmatchIndex(text, -1) {
		specs = append(specs, text[from:at[2]])
		from = at[3]
	}
	return append(specs, text[from:])
}

// quote quotes text for an error, or returns placeholder if the flag is secret.
func (f overrideFlag) quote(text, placeholder string) string {
	if f.secret {
		return placeholder
	}
	return cli.Quote(text)
}

// overridesBySink maps a sink's name to its overrides.
type overridesBySink map[string]overrides

func (p overridesBySink) add(cmd *cobra.Command) {
	for _, f := range overrideFlags {
		cmd.Flags().Func(f.name, f.usage, func(text string) error { return p.set(f, text) })
		cli.MarkRepeatable(cmd.Flags(), f.name) // once for each sink
	}
}

func (p overridesBySink) set(f overrideFlag, text string) error {
	for _, spec := range f.split(text) {
		name, value, _ := strings.Cut(spec, "=")
		if name == "" || value == "" {
			return fmt.Errorf("%s is not the name of a sink and its %s, such as %s",
				f.quote(spec, "the value"), f.noun, f.example)
		}
		s := p[name]
		if slices.Contains(s.given[f.name], value) {
			continue
		}
		if !f.secret || value != "none" {
			if err := f.set(&s, value); err != nil {
				return err
			}
		}
		if s.given == nil {
			s.given = make(map[string][]string)
		}
		s.given[f.name] = append(s.given[f.name], value)
		p[name] = s
	}
	return nil
}

// check rejects overrides that no sink would use, or that contradict each other.
func (p overridesBySink) check(sinks []Named, reject rejectFunc) {
	var names []string
	for _, s := range sinks {
		names = append(names, s.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		for _, t := range p[name].types {
			if other, _ := splitName(t); slices.Contains(names, other) {
				reject("sink-types", ": %s= appears among the types of another sink: put a space before it", other)
			}
		}
		for _, d := range p[name].declarations {
			if d.eventType != "" && !slices.Contains(p[name].patterns(), d.eventType) {
				reject("sink-types", ": %s declares the former or unrelated subscriber of %s, which is not in its list", name, cli.Quote(d.eventType))
			}
		}
		for _, f := range overrideFlags {
			given := p[name].given[f.name]
			i := slices.Index(names, name)
			switch {
			case len(given) == 0:
			case i < 0:
				reject(f.name, ": there is no sink %s, only %s",
					f.quote(name, "of that name"), strings.Join(names, ", "))
			case f.webhookOnly && !sinks[i].isWebhook():
				reject(f.name, " is only for an http:// or https:// sink, and %s is not one", name)
			case len(given) > 1 && !f.list:
				reject(f.name, " takes one value for each sink, but got %d for %s: keep one", len(given), name)
			case len(given) > 1 && f.secret && slices.Contains(given, "none"):
				reject(f.name, " has both a value and none for %s: keep one", name)
			}
		}
	}
}

func (s overrides) isSet(flag string) bool { return len(s.given[flag]) > 0 }

// applyTo returns the common configuration c with the overrides applied. An override replaces the
// common value entirely, so that no receiver gets another receiver's credentials.
func (s overrides) applyTo(c sink.WebhookConfig) sink.WebhookConfig {
	if s.isSet("sink-secret") || s.isSet("sink-secret-file") {
		c.Secrets = s.webhook.Secrets
		c.SecretFiles = s.webhook.SecretFiles
	}
	if s.isSet("sink-token-file") {
		c.Token = s.webhook.Token
	}
	if s.isSet("sink-header") {
		c.Header = s.webhook.Header
		c.HeaderFiles = s.webhook.HeaderFiles
	}
	if s.isSet("sink-format") {
		c.Structured = s.webhook.Structured
	}
	c.Concurrency = cmp.Or(int(s.concurrency), c.Concurrency)
	return c
}

// subscribe subscribes a sink to its event types.
func (s overrides) subscribe(worker *outbox.Worker, to Named) error {
	var options []outbox.SubscribeOption
	if s.types != nil { // Explicit types, even "*", include events received from other services.
		options = append(options, outbox.WithReceived(true))
	}
	for _, name := range s.formerNames {
		options = append(options, outbox.WithFormerName(name))
	}
	if s.isSet("sink-rate") {
		options = append(options, outbox.WithRate(int(s.rate.Events), time.Duration(s.rate.Per)))
	}
	if s.isSet("sink-concurrency") {
		options = append(options, outbox.WithConcurrency(int(s.concurrency)))
	}
	if s.isSet("sink-retry-delays") {
		options = append(options, outbox.WithRetry(outbox.Ladder(s.retryDelays...)))
	}
	if s.isSet("sink-max-attempts") {
		options = append(options, outbox.WithMaxAttempts(int(s.maxAttempts)))
	}

	handler := to.Sink
	if s.omitKey {
		handler = sink.WithoutAggregateKey(handler)
	}
	for _, t := range s.patterns() {
		options := slices.Clone(options)
		for _, d := range s.declarations {
			if d.eventType == "" || d.eventType == t {
				options = append(options, d.option)
			}
		}
		if err := worker.Subscribe(t, to.Name, handler, options...); err != nil {
			return cli.UsageError(err)
		}
	}
	return nil
}

// patterns returns the types that a sink subscribes to, each once.
func (s overrides) patterns() []string {
	if s.types == nil {
		return []string{outbox.AnyType}
	}
	return slices.Compact(slices.Sorted(slices.Values(s.types)))
}
