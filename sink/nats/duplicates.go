package nats

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/event"
)

// messageID returns the Nats-Msg-Id for e, by which a stream detects duplicates. Normally that is
// the event's public id, which consumers may rely on.
//
// A stream drops a message with a known id even if the subject differs. So in three cases the id is
// a hash that also covers the subject, the replay and the group: in a replay, if several sinks
// share the stream, and in a named group of workers, which cannot know about the sinks of other
// processes.
func messageID(e *event.Event, subject, replay, group string, shared bool) string {
	if group != "" {
		return uuid.NewSHA1(e.PublicID, []byte(subject+" "+replay+" "+group)).String()
	}
	if replay == "" && !shared {
		return e.PublicID.String()
	}
	return uuid.NewSHA1(e.PublicID, []byte(subject+" "+replay)).String()
}

const (
	// sharingCacheTTL is how long a sink trusts the finding that it shares no stream. An operator
	// can change the subjects of a stream at any time.
	sharingCacheTTL = 10 * time.Second
	// listTimeout limits the listing of streams. A user who may not list them gets no reply.
	listTimeout = 2 * time.Second
)

// openSinks is the set of the *sharing values of all open sinks in this process. It is global
// because a worker cannot list its sinks: they may be wrapped in other handlers.
var openSinks sync.Map

// sharing detects whether another sink in this process publishes to the same stream as this sink.
// It asks its own server about the other sinks' subjects. Comparing addresses would not work,
// because one server can have several.
type sharing struct {
	js      jetstream.JetStream
	subject string // the subject template
	filter  string // matches all subjects of the template

	mu sync.Mutex
	// shared is never reset, so that a retried event keeps its message id.
	shared bool
	// checkedFilters are the other sinks' filters as of the last check, at checkedAt.
	checkedFilters []string
	checkedAt      time.Time
}

// otherFilters returns the sorted filters of the open sinks that have a different subject template.
func (s *sharing) otherFilters() (filters []string) {
	for key := range openSinks.Range {
		if other := key.(*sharing); other.subject != s.subject {
			filters = append(filters, other.filter)
		}
	}
	slices.Sort(filters)
	return slices.Compact(filters)
}

// isShared reports whether the sink shares a stream. It queries the server unless the cached result
// is newer than since. In doubt it returns true, which can duplicate an event but never loses one.
func (s *sharing) isShared(since time.Time) bool {
	others := s.otherFilters()
	s.mu.Lock()
	defer s.mu.Unlock()
	known := slices.Equal(others, s.checkedFilters)
	if s.shared || len(others) == 0 || known && s.checkedAt.After(since) {
		return s.shared
	}

	ownStreams, err := s.streams(s.filter)
	var otherStreams []string
	if err == nil {
		otherStreams, err = s.streams(others...)
	}
	switch {
	case err != nil && known: // keep the cached result
	case err != nil && !s.js.Conn().IsConnected(), err == nil && len(ownStreams) == 0:
		// Without a connection or a stream the publish will probably fail. Do not cache this guess.
		return true
	default:
		s.shared = err != nil || slices.ContainsFunc(ownStreams, func(name string) bool { return slices.Contains(otherStreams, name) })
	}
	s.checkedFilters = others
	s.checkedAt = time.Now()
	return s.shared
}

// streams is [streamNames] with a timeout.
func (s *sharing) streams(filters ...string) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	return streamNames(ctx, s.js, filters...)
}
