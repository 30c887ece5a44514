package sink

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
)

// Sink is a subscriber that can say where it delivers.
type Sink interface {
	dispatch.Handler
	// String describes the sink, without credentials. That of a [Webhook] has the path.
	fmt.Stringer
	// Subscriber is the name that the database keeps for deliveries. It must never change.
	Subscriber() string
}

// Options are the settings that [Parse] passes on.
type Options struct {
	// Source is the CloudEvents source of every event. Required, except for the sink "discard".
	Source string
	// DryRun says that [Checker.Check] is to create nothing, whatever the address says.
	DryRun bool
	// Stdout is where the sink "stdout" writes. Defaults to os.Stdout.
	Stdout io.Writer
	// Webhook configures a webhook. Parse sets its URL and Source.
	Webhook WebhookConfig
	// Schemes are the sinks of other modules, such as those of brokers.
	Schemes []Scheme
	// Log says when a broker drops an event as a duplicate. The zero value logs nothing.
	Log zerolog.Logger
}

// choices lists what there is.
func (o Options) choices() string {
	text := "choose stdout, discard, or an address that begins with http://, https://"
	for _, s := range o.Schemes {
		for _, name := range s.Names {
			text += ", " + name + "://"
		}
	}
	return text
}

// Parse returns the sink that spec names: "stdout", "discard", or the address of a webhook or of
// one of the schemes.
func Parse(spec string, opts Options) (Sink, error) {
	switch {
	case spec == "":
		return nil, errors.New("no sink given: " + opts.choices())
	case strings.EqualFold(spec, "stdout"):
		w := opts.Stdout
		if w == nil {
			w = os.Stdout
		}
		return noNil(NewStdout(w, opts.Source))
	case strings.EqualFold(spec, "discard"):
		return Discard{}, nil
	case isHTTP(spec):
		cfg := opts.Webhook
		cfg.URL = spec
		cfg.Source = opts.Source
		return noNil(NewWebhook(cfg))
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
		address.Log = opts.Log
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

// noNil returns a nil Sink for a nil pointer.
func noNil[S Sink](s S, err error) (Sink, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

func isHTTP(spec string) bool {
	scheme, _, found := strings.Cut(spec, ":")
	return found && (strings.EqualFold(scheme, "http") || strings.EqualFold(scheme, "https"))
}

// mistypedName is a text that may be quoted: it looks like the name of a sink, scheme or option.
var mistypedName = regexp.MustCompile(`^([A-Za-z][a-z]{0,11}|[A-Z]{1,8})([-_.+][a-z]{1,10})?$`)

// describeUnknown names an address that no scheme takes, without the parts that can be secret.
func describeUnknown(spec string) string {
	name, _, isAddress := strings.Cut(spec, "://")
	switch {
	case strings.IndexAny(spec, `"'`) == 0:
		return "that begins with a quotation mark"
	case !mistypedName.MatchString(name):
		return notShown
	case isAddress:
		name += "://…"
	}
	return `"` + name + `"`
}

const notShown = "(not shown)"
