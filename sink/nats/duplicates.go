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

// messageID returns the Nats-Msg-Id of an event. A stream drops a message with an id that it knows,
// whatever the subject. So a replay needs an id of its own, as does each sink of a shared stream.
// A named group cannot know the sinks of other programs, and always has its own ids. All others
// keep the public id, which consumers may rely on.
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
	// aloneFor is how long a sink trusts that it is alone on its streams. Operators can change them.
	aloneFor = 10 * time.Second
	// listWithin bounds the listing of streams. A user who may not list them gets no answer.
	listWithin = 2 * time.Second
)

// openSinks has the *sharing of each open sink of the process. A worker could not name them: its
// handlers may wrap sinks.
var openSinks sync.Map

// sharing finds out whether another sink of the process publishes to a stream of this one. It asks
// its own server about the subjects of the others, since one server can have several addresses.
type sharing struct {
	js      jetstream.JetStream
	subject string // the template
	filter  string // matches all subjects of the template

	mu      sync.Mutex
	shared  bool      // stays true, so that a repeat has the same id
	apart   []string  // the filters of the others, when they were last found on other streams
	apartAt time.Time // when that was
}

// others returns the filters of the open sinks with another subject.
func (s *sharing) others() (filters []string) {
	for key := range openSinks.Range {
		if other := key.(*sharing); other.subject != s.subject {
			filters = append(filters, other.filter)
		}
	}
	slices.Sort(filters)
	return slices.Compact(filters)
}

// isShared asks the server, unless it has an answer from after since. In doubt a stream is shared:
// that can repeat an event, but loses none.
func (s *sharing) isShared(since time.Time) bool {
	others := s.others()
	s.mu.Lock()
	defer s.mu.Unlock()
	known := slices.Equal(others, s.apart)
	if s.shared || len(others) == 0 || known && s.apartAt.After(since) {
		return s.shared
	}
	own, err := s.streams(s.filter)
	var theirs []string
	if err == nil {
		theirs, err = s.streams(others...)
	}
	switch {
	case err != nil && known: // the last answer holds
	case err != nil && !s.js.Conn().IsConnected(), err == nil && len(own) == 0:
		return true // for this message only, which can hardly arrive
	default:
		s.shared = err != nil || slices.ContainsFunc(own, func(name string) bool { return slices.Contains(theirs, name) })
	}
	s.apart = others
	s.apartAt = time.Now()
	return s.shared
}

// streams returns the streams that take a subject of one of the filters.
func (s *sharing) streams(filters ...string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), listWithin)
	defer cancel()
	for _, filter := range filters {
		list := s.js.StreamNames(ctx, jetstream.WithStreamListSubject(filter))
		for name := range list.Name() {
			names = append(names, name)
		}
		if err := list.Err(); err != nil {
			return nil, err
		}
	}
	return names, nil
}
