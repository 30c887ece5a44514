package sink

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/logging"
)

// Sink is a handler that forwards events to a system outside the service.
type Sink interface {
	dispatch.Handler
	// String describes the destination, without credentials. For a [Webhook] it includes the path.
	fmt.Stringer
	// Subscriber returns the sink's default subscriber name, which `outbox run` uses. The database
	// tracks deliveries by that name, so it must never change.
	Subscriber() string
}

// Options configures the sink that [Parse] returns.
type Options struct {
	// Source is the CloudEvents source of every event. The sink "stdout" requires it. For a
	// webhook or a broker, it defaults to "/outbox".
	Source string
	// DryRun prevents [Checker.Check] from creating anything, even if the address asks for it.
	DryRun bool
	// Stdout is where the sink "stdout" writes. Defaults to os.Stdout.
	Stdout io.Writer
	// Webhook configures a webhook. Parse sets its URL and Source.
	Webhook WebhookConfig
	// Schemes are the additional kinds of address that Parse accepts, such as kafka.Scheme.
	Schemes []Scheme
	// Log receives the warnings of the sink, such as that a broker has dropped an event as a
	// duplicate. Defaults to slog.Default().
	Log zerolog.Logger
}

// choices lists the valid sinks for an error message.
func (o Options) choices() string {
	text := "choose stdout, discard, or an address that begins with http://, https://"
	for _, s := range o.Schemes {
		for _, name := range s.Names {
			text += ", " + name + "://"
		}
	}
	return text
}

// Parse returns the sink that spec names: "stdout", "discard", the http or https URL of a webhook,
// or an address of one of opts.Schemes.
func Parse(spec string, opts Options) (Sink, error) {
	switch {
	case spec == "":
		return nil, errors.New("no sink given: " + opts.choices())
	case strings.EqualFold(spec, "stdout"):
		return asSink(NewStdout(cmp.Or[io.Writer](opts.Stdout, os.Stdout), opts.Source))
	case strings.EqualFold(spec, "discard"):
		return Discard{}, nil
	case isHTTP(spec):
		cfg := opts.Webhook
		if logging.IsUnset(cfg.Log) {
			cfg.Log = opts.Log
		}
		cfg.URL = spec
		cfg.Source = opts.Source
		return asSink(NewWebhook(cfg))
	}
	name, _, isAddress := strings.Cut(spec, "://")
	for _, s := range opts.Schemes {
		if !isAddress || !slices.Contains(s.Names, strings.ToLower(name)) {
			continue
		}
		address, err := s.parse(spec)
		if err != nil {
			return nil, err
		}
		address.DryRun = opts.DryRun
		address.Log = logging.OrDefault(opts.Log)
		opened, err := s.Open(address, opts.Source)
		if err == nil {
			err = address.Err()
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", address.servers(), err)
		}
		return opened, nil
	}
	return nil, fmt.Errorf("unknown sink %s: %s", describeUnknown(spec), opts.choices())
}

// asSink converts the result of a constructor. After an error it returns a nil Sink, and not an
// interface that holds a nil pointer.
func asSink[S Sink](s S, err error) (Sink, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

func isHTTP(spec string) bool {
	scheme, _, found := strings.Cut(spec, ":")
	return found && (strings.EqualFold(scheme, "http") || strings.EqualFold(scheme, "https"))
}

// safeToQuote matches text that looks like the mistyped name of a sink, scheme or option, and not
// like a secret.
var safeToQuote = regexp.MustCompile(`^([A-Za-z][a-z]{0,11}|[A-Z]{1,8})([-_.+][a-z]{1,10})?$`)

// describeUnknown describes an unrecognised spec for an error, without any part that could be a
// secret.
func describeUnknown(spec string) string {
	name, _, isAddress := strings.Cut(spec, "://")
	switch {
	case strings.IndexAny(spec, `"'`) == 0:
		return "that begins with a quotation mark"
	case !safeToQuote.MatchString(name):
		return notShown
	case isAddress:
		name += "://…"
	}
	return `"` + name + `"`
}

// notShown stands in for a possible secret in an error message.
const notShown = "(not shown)"
