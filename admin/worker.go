package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pgnames"
	"github.com/outbox/outbox/internal/redact"
)

// Session is a session of the database. Fields that the role cannot see are empty.
type Session struct {
	PID         int32  `json:"pid"`
	User        string `json:"user"`
	Application string `json:"application"`
	Client      string `json:"client"` // empty over a Unix socket
}

// Owner is the session of a worker that delivers events.
type Owner struct {
	Session
	Destination string        `json:"destination"`
	Silent      time.Duration `json:"silent_ns"` // since its last statement
	// Partitions is how many of the 64 partitions of the aggregates are its own.
	Partitions int `json:"partitions"`
	// Keeper is true for the one that also does what one worker does for all.
	Keeper bool `json:"keeper"`
}

// SilentAfter is how long an [Owner] that works can be silent. One that is silent for longer may
// hang.
const SilentAfter = 12 * time.Second

// Workers are the workers of an outbox, as the server sees their sessions. A standby of PostgreSQL
// does not see them.
type Workers struct {
	Owners []Owner `json:"owners"` // several if they share the work; by PID
	// BlockedBy holds the owner's lock, and is no worker.
	BlockedBy *Session `json:"blocked_by"`
	Standbys  int64    `json:"standbys"` // workers that can take over
	Listeners int64    `json:"listeners"`
}

// FindWorkers returns who delivers events, and who can take over.
func FindWorkers(ctx context.Context, db DB) (w Workers, err error) {
	defer wrap(&err, "look for workers")
	return findWorkers(ctx, queries(db))
}

func findWorkers(ctx context.Context, q *eventsdb.Queries) (w Workers, err error) {
	sessions, err := q.WorkerSessions(ctx, eventsdb.WorkerSessionsParams{
		OwnerPrefix: pgnames.OwnerApplication, ListenerPrefix: pgnames.ListenerApplication,
	})
	if err != nil {
		return w, fmt.Errorf("look for sessions: %w", err)
	}
	holders, err := q.OwnerSessions(ctx, eventsdb.OwnerSessionsParams{
		ApplicationPrefix: pgnames.OwnerApplication, LockKey: int64(pgnames.OwnerLock),
		PartitionKey: int64(pgnames.PartitionLock), KeeperKey: int64(pgnames.KeeperLock),
	})
	if err != nil {
		return w, fmt.Errorf("look for the owner: %w", err)
	}
	w.Owners = []Owner{}
	for _, row := range holders {
		session := Session{PID: row.Pid, User: row.UserName, Application: redact.Addresses(row.Application), Client: row.Client}
		if !row.Worker {
			w.BlockedBy = &session
			continue
		}
		o := Owner{
			Session: session, Destination: pgnames.Destination(row.Application), Silent: age(row.IdleS), Partitions: pgnames.Partitions, Keeper: row.Keeper,
		}
		if row.Shares {
			o.Partitions = int(row.Partitions)
		}
		w.Owners = append(w.Owners, o)
	}
	slices.SortFunc(w.Owners, func(a, b Owner) int { return cmp.Compare(a.PID, b.PID) })
	w.Standbys, w.Listeners = max(0, sessions.OwnersAndStandbys-int64(len(w.Owners))), sessions.Listeners
	return w, nil
}
