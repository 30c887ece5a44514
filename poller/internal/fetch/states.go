package fetch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgjson"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// States is what the fetch loop polls for.
type States struct {
	// Subscribers has those that are registered.
	Subscribers []State
	// ActivePeers counts the peers that are owners, and have begun or ended a statement in the last
	// two seconds. Sessions that this role may not inspect do not count.
	ActivePeers int
	// Now is the database's clock. It is zero if all subscribers have caught up.
	Now time.Time
}

// State is a subscriber's stored state.
type State struct {
	Name         string
	Since        pgjson.Time
	Registration int64
	Erasures     int64  // When it changes, the worker reads its queued events again.
	Unnoticed    *int64 // nil unless a command holds it; then the partitions that have yet to report
	Paused       bool
	Walking      bool // a backfill is running
	CaughtUp     bool // all events are below the checkpoint
	Onward       bool // this worker's partitions have replay requests to expand
	Retrying     bool // an event is owed or in retry
	OnlyDead     bool `json:"only_dead"` // none is, but there are dead letters
	Due          bool // a retry is due, in any partition
}

// groupState is what a group's subscribers share. It lists them by their places in
// [Config.Subscribers].
type groupState struct {
	Namespace          uuid.UUID
	TableOID           int64 `json:"table_oid"`
	ActivePeers        int   `json:"active_peers"`
	Registered, Behind []int
}

// knownStates holds the latest version of each part of the states. The server sends only the parts
// whose digests differ from these.
type knownStates struct {
	group       groupState
	groupDigest int64
	subscribers []State
	digests     []int64
}

// update applies a result of the query ReaderStates, and returns the whole states.
func (k *knownStates) update(rows [][]byte) (States, error) {
	var news struct {
		Now         pgjson.Time
		Group       *groupState
		Digest      int64
		Subscribers []struct {
			Place  int
			Digest int64
			State
		}
	}
	if err := pgjson.Update(&news, rows...); err != nil {
		return States{}, fmt.Errorf("decode the subscribers' states: %w", err)
	}
	if news.Group != nil {
		k.group = *news.Group
		k.groupDigest = news.Digest
	}
	for _, s := range news.Subscribers {
		k.subscribers[s.Place] = s.State
		k.digests[s.Place] = s.Digest
	}

	behind := make([]bool, len(k.subscribers))
	for _, place := range k.group.Behind {
		behind[place] = true
	}
	states := States{ActivePeers: k.group.ActivePeers, Now: news.Now.Time}
	for _, place := range k.group.Registered {
		s := k.subscribers[place]
		s.CaughtUp = !behind[place]
		states.Subscribers = append(states.Subscribers, s)
	}
	return states, nil
}

// States reads the states. peers has the process ids of the other replicas.
func (s *Source) States(ctx context.Context, peers []int32) (States, error) {
	p := eventsdb.ReaderStatesParams{
		Names:       s.Subscribers,
		Digests:     s.known.digests,
		GroupDigest: s.known.groupDigest,
		Peers:       peers,
		Others:      int64(s.others),
	}
	rows, err := session.Query(ctx, s.session, "read the subscribers' states", s.session.Queries.ReaderStates, p)
	if err != nil {
		return States{}, err
	}
	states, err := s.known.update(rows)
	if err == nil && s.wasReset(states.Subscribers) {
		return States{}, ErrReset
	}
	return states, err
}

// ReportHeld tells the commands that hold a subscriber which of its events are still in flight.
func (s *Source) ReportHeld(ctx context.Context, subscriber string, partitions partition.Set, running []int64) error {
	p := eventsdb.ReportHeldParams{Subscriber: subscriber, Partitions: int64(partitions), Running: running}
	return s.session.Run(ctx, "report the running calls", func(ctx context.Context) error {
		return s.session.Queries.ReportHeld(ctx, p)
	})
}

// ErrReset means that [Config.Origin] no longer describes the database, as after a reset or a
// restore. The worker must register again.
var ErrReset = errors.New("the outbox is no longer the one that this worker has registered in")

func (s *Source) wasReset(states []State) bool {
	if s.Origin.Registration == 0 { // The worker has no subscribers.
		return false
	}
	if len(states) == 0 {
		return true
	}
	group := s.known.group
	registration := states[0].Registration
	otherNamespace := group.Namespace != uuid.Nil && group.Namespace != s.Origin.Namespace
	otherRegistration := registration != 0 && registration != s.Origin.Registration
	return otherNamespace || otherRegistration || group.TableOID != s.Origin.TableOID
}
