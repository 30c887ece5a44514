package fetch

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// Source runs the fetch loop's queries, on the session that holds the group's lock. It is not safe
// for concurrent use.
type Source struct {
	Config
	session *session.Session
	scanner scanner
	// replays caches one [queue.Origin] per replay, keyed by the id of the operator's action.
	replays map[uuid.UUID]*queue.Origin
	// others holds the partitions of other replicas, whose events the queries skip.
	others partition.Set
	known  knownStates
}

// Config describes the group that a [Source] reads for.
type Config struct {
	Origin         *queue.Origin // attached to each row that the source returns
	IDSequence     string        // qualified name of the sequence of events.outbox.id
	BlockOnFailure bool          // an event that awaits a retry blocks its aggregate
	Subscribers    []string      // names as stored in events.outbox_subscriber
}

// New returns a source that reads all partitions.
func New(sess *session.Session, cfg Config) *Source {
	n := len(cfg.Subscribers)
	known := knownStates{subscribers: make([]State, n), digests: make([]int64, n)}
	return &Source{Config: cfg, session: sess, known: known, replays: make(map[uuid.UUID]*queue.Origin)}
}

// SetPartitions restricts later queries to the events in the given partitions.
func (s *Source) SetPartitions(partitions partition.Set) {
	s.others = partition.All.Without(partitions)
}

// maxReplays is the number of cached actions above which the cache is cleared.
const maxReplays = 1000

// replayOrigin returns the origin of the rows that a replay or resend has requested. Their handler
// context has the id of that action.
func (s *Source) replayOrigin(action uuid.UUID) *queue.Origin {
	if len(s.replays) > maxReplays {
		clear(s.replays)
	}
	if s.replays[action] == nil {
		origin := *s.Origin
		origin.HandlerContext = handlerctx.WithReplay(origin.HandlerContext, action.String())
		s.replays[action] = &origin
	}
	return s.replays[action]
}

// Workers counts the active workers of all groups.
func (s *Source) Workers(ctx context.Context) (workers int64, err error) {
	return session.Query(ctx, s.session, "count the workers", s.session.Queries.CountOwners, int64(pgnames.OwnerLock))
}
