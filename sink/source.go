package sink

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/logging"
	"github.com/outbox/outbox/sink/cloudevent"
)

// Source receives events from a broker. [ParseSource] opens one.
type Source interface {
	// Run receives events until ctx is canceled, and then returns nil. It returns an error only if
	// retrying cannot help.
	//
	// Run passes the events to store in batches, in order within each aggregate. It acknowledges a
	// batch to the broker only after store has returned nil. If store fails, Run retries the same
	// events before it passes any others. A message that is not a valid CloudEvent is passed as an
	// event of the type "outbox.refused": see [cloudevent.Message.Refused].
	Run(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error) error
	// String returns the address without credentials.
	String() string
}

// SourceOptions configures the source that [ParseSource] returns.
type SourceOptions struct {
	// Database is the name of the database that stores the events. It is optional, and appears only
	// in the error for an address without the option [Group].
	Database string
	// Log records outages of the broker, and messages that are not valid CloudEvents. The zero
	// value sends warnings and errors to slog.Default().
	Log zerolog.Logger
	// Schemes are the kinds of address that ParseSource accepts, such as kafka.Scheme.
	Schemes []Scheme
}

// Group is the address option that names a source's consumer group. All replicas of a service use
// the same name. Different services need different names, or each would get only some events.
var Group = Option{
	Name: "group",
	Help: "required to receive: the name of the consumer group, durable consumer or queue, one for each service",
}

// ParseSource returns a source that reads from the broker at address. Use the address of the
// sender's sink, and add the option [Group].
func ParseSource(address string, opts SourceOptions) (Source, error) {
	name, _, _ := strings.Cut(address, "://")
	var known []string
	for _, s := range opts.Schemes {
		if s.Receive == nil {
			continue
		}
		if !slices.Contains(s.Names, strings.ToLower(name)) {
			for _, name := range s.Names {
				known = append(known, name+"://")
			}
			continue
		}

		a, err := s.parse(address)
		if err != nil {
			return nil, err
		}
		a.Log = logging.OrDefault(opts.Log)
		a.Group = a.Text(Group.Name)
		if a.Group == "" {
			former := "outbox-" + cmp.Or(url.QueryEscape(opts.Database), "DATABASE")
			return nil, fmt.Errorf("%s: the address needs a group that only this service uses, such as ?group=billing; "+
				"if this service has received without one, keep its position with ?group=%s", a.servers(), former)
		}

		source, err := s.Receive(a)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", a.servers(), err)
		}
		return source, nil
	}
	return nil, fmt.Errorf("unknown source %s: choose an address that begins with %s", describeUnknown(address), strings.Join(known, ", "))
}
