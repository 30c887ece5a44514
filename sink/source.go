package sink

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink/cloudevent"
)

// Source receives events from a broker. [ParseSource] opens one.
type Source interface {
	// Run receives until ctx ends, and then returns nil. It returns an error if it meets one that
	// waiting does not cure. It calls store with some events at a time, those of each aggregate in
	// their order. Only when store has returned nil does the broker forget them. After an error of
	// store it gives the same events again, and no others before them.
	Run(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error) error
	// String returns the address without credentials.
	String() string
}

// SourceOptions are the settings that [ParseSource] passes on.
type SourceOptions struct {
	// Database is the name of the database that the events go to. The broker remembers what it has
	// received as "outbox-" and this name, unless the address has the option group.
	Database string
	// Log says when the broker goes away and returns, and which messages are no events.
	Log zerolog.Logger
	// Schemes are the brokers that there are.
	Schemes []Scheme
}

// Group is the option of an address that names who receives. Each service needs a name of its own:
// two with the same one would share the events. The replicas of a service have the same.
var Group = Option{"group", "", "to receive: the name of the consumer group, durable consumer or queue, one for each service; default: outbox- and its database"}

// ParseSource returns the source of an address. That of the sender's sink will do.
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
		a.Log = opts.Log
		a.Group = a.Text(Group.Name)
		if a.Group == "" && opts.Database != "" {
			a.Group = "outbox-" + opts.Database
		}
		if a.Group == "" {
			return nil, fmt.Errorf("%s: the address needs a name for this service, such as ?group=billing", a.servers())
		}
		source, err := s.Receive(a)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", a.servers(), err)
		}
		if a.Text(Group.Name) == "" {
			a.Log.Warn().Str("group", a.Group).
				Msg("default_group: a service whose database has the same name would take a part of the events; name the group by ?group=")
		}
		return source, nil
	}
	return nil, fmt.Errorf("unknown source %s: choose an address that begins with %s", describeUnknown(address), strings.Join(known, ", "))
}
