package fetch

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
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
	// replays caches one [queue.Origin] per replay, keyed by the id of the operator's action; see
	// tagReplays. The map is nil if the database role may not read those actions.
	replays map[uuid.UUID]*queue.Origin
	// others holds the partitions of other replicas, whose events the queries skip.
	others partition.Set
}

// Config describes the group that a [Source] reads for.
type Config struct {
	Origin         *queue.Origin // attached to each row that the source returns
	IDSequence     string        // qualified name of the sequence of events.outbox.id
	BlockOnFailure bool          // an event that awaits a retry blocks its aggregate
	Named          bool          // false for the unnamed group
	Subscribers    []string      // names as stored in events.outbox_subscriber
}

// New returns a source that reads all partitions.
func New(sess *session.Session, cfg Config) *Source {
	return &Source{Config: cfg, session: sess, replays: make(map[uuid.UUID]*queue.Origin)}
}

// SetPartitions restricts later queries to the events in the given partitions.
func (s *Source) SetPartitions(partitions partition.Set) {
	s.others = partition.All.Without(partitions)
}

// States returns each subscriber's stored state, such as whether it is paused or has retries.
// Each row also says how many of peers, the other replicas' process ids, are active.
func (s *Source) States(ctx context.Context, peers []int32) (list []eventsdb.ReaderStatesRow, err error) {
	list, err = session.Query(ctx, s.session, "read the subscribers' states", s.session.Queries.ReaderStates, eventsdb.ReaderStatesParams{
		Names:  s.Subscribers,
		Named:  s.Named,
		Peers:  peers,
		Others: int64(s.others),
	})
	if err == nil && s.wasReset(list) {
		return nil, ErrReset
	}
	return list, err
}

// ErrReset means that [Config.Origin] no longer describes the database, as after a reset or a
// restore. The worker must register again.
var ErrReset = errors.New("the outbox is no longer the one that this worker has registered in")

func (s *Source) wasReset(states []eventsdb.ReaderStatesRow) bool {
	if s.Origin.Registration == 0 { // The worker has no subscribers.
		return false
	}
	if len(states) == 0 {
		return true
	}
	state := states[0]
	otherNamespace := state.Namespace != uuid.Nil && state.Namespace != s.Origin.Namespace
	otherRegistration := state.Registration != 0 && state.Registration != s.Origin.Registration
	return otherNamespace || otherRegistration || state.TableOid != s.Origin.TableOID
}

// Workers counts the active workers of all groups.
func (s *Source) Workers(ctx context.Context) (workers int64, err error) {
	return session.Query(ctx, s.session, "count the workers", s.session.Queries.CountOwners, int64(pgnames.OwnerLock))
}
