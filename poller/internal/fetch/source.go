package fetch

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// Source reads the events of one group, on the owner's session.
type Source struct {
	Config
	on      *session.Session
	scanner scanner
	replays map[uuid.UUID]*queue.Origin // of rows that an operator has asked for; nil: it may not know
	others  partition.Set               // whose events the statements pass over
}

// Config says for whom a source reads.
type Config struct {
	Origin      *queue.Origin // of its rows
	IDSequence  string        // the qualified name
	HoldBack    bool          // an event in retry blocks its aggregate
	Named       bool          // the group is not the unnamed one
	Subscribers []string      // their stored names
}

// New returns a source that reads all partitions.
func New(on *session.Session, cfg Config) *Source {
	return &Source{Config: cfg, on: on, replays: make(map[uuid.UUID]*queue.Origin)}
}

// Share sets whose events the statements are about.
func (s *Source) Share(mine partition.Set) { s.others = partition.All.Without(mine) }

// States returns what the database says of each subscriber.
func (s *Source) States(ctx context.Context) (list []eventsdb.ReaderStatesRow, err error) {
	err = s.on.Ask(ctx, "look at the subscribers", func(ctx context.Context) (err error) {
		list, err = s.on.Queries.ReaderStates(ctx, eventsdb.ReaderStatesParams{Names: s.Subscribers, Named: s.Named, Others: int64(s.others)})
		return err
	})
	return list, err
}
