package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/worker/presence"
)

// Session is a session of the database. Fields that the role cannot see are empty.
type Session struct {
	PID         int32  `json:"pid"` // of PostgreSQL's process; 0 for a worker without a session
	User        string `json:"user"`
	Application string `json:"application"`
	Client      string `json:"client"` // empty over a Unix socket

	// A worker reports the rest itself. It is empty for a worker from before schema 24.
	Host      string `json:"host"` // on Kubernetes, the pod
	ProcessID int    `json:"process_id"`
	Program   string `json:"program"` // the name of the executable
	Version   string `json:"version"` // of Outbox
	Fault     string `json:"fault"`   // why it is degraded or cannot work; empty: it works

	report presence.Report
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
	// Group is empty for the unnamed group.
	Group string `json:"group"`

	partitionMask     uint64        // a bit for each of its partitions
	sessionAge time.Duration // for so long; negative: not known
}

// SilentAfter is how long an [Owner] that works can be silent. One that is silent for longer may
// hang.
const SilentAfter = 12 * time.Second

// Workers are the workers of all groups, as the server sees their sessions. A standby of PostgreSQL
// does not see them.
type Workers struct {
	Owners []Owner `json:"owners"` // several if they share the work; by PID
	// BlockedBy holds the owner's lock, and is no worker.
	BlockedBy *Session `json:"blocked_by"`
	Standbys  int64    `json:"standbys"` // workers that wait for others to stop
	Listeners int64    `json:"listeners"`
	// StandingBy has the standbys, and the workers that cannot open their session.
	StandingBy []Session `json:"standing_by"`
}

// FindWorkers returns who delivers events, and who can take over.
func FindWorkers(ctx context.Context, db DB) (w Workers, err error) {
	defer wrapError(&err, "look for workers")
	_, w, err = findWorkers(ctx, queries(db))
	return w, err
}

// findWorkers returns the workers by group and in all. The unnamed group always comes first.
func findWorkers(ctx context.Context, q *eventsdb.Queries) (groups []Group, all Workers, err error) {
	rows, err := q.WorkerSessions(ctx, pgnames.Application)
	if err != nil {
		return nil, all, fmt.Errorf("look for sessions: %w", err)
	}
	named, err := q.KnownGroups(ctx)
	if err != nil {
		return nil, all, fmt.Errorf("read the groups: %w", err)
	}
	reports, err := presence.Read(ctx, q)
	if err != nil {
		return nil, all, err
	}
	all.Owners = []Owner{}
	all.StandingBy = []Session{}
	for _, row := range rows {
		if strings.HasPrefix(row.Application, pgnames.ListenerApplication) {
			all.Listeners++
		}
	}
	for _, known := range append(named, eventsdb.OutboxGroup{}) { // the unnamed group takes the rest
		g := Group{GroupWorkers: GroupWorkers{Name: known.Name, Owners: []Owner{}}, hasHook: known.Stamps}
		rows = g.addSessions(rows, pgnames.KeysOf(known.Number), reports)
		g.addSessionless(reports)
		all.StandingBy = append(all.StandingBy, g.StandingBy...)
		all.Owners = append(all.Owners, g.Owners...)
		all.Standbys = all.Standbys + g.Standbys
		all.BlockedBy = cmp.Or(g.BlockedBy, all.BlockedBy)
		groups = append(groups, g)
	}
	slices.SortFunc(all.Owners, func(a, b Owner) int { return cmp.Compare(a.PID, b.PID) })
	slices.SortFunc(groups, func(a, b Group) int { return cmp.Compare(a.Name, b.Name) })
	return groups, all, nil
}

// GroupWorkers are the workers of one group.
type GroupWorkers struct {
	Name      string   // empty: the unnamed group
	Owners    []Owner  // by PID
	BlockedBy *Session // holds the group's lock, and is no worker
	Standbys  int64
	// Differing has the standbys that run another program than the owners. They get no events.
	Differing []Session
	// StandingBy has all standbys, and the workers that cannot open their session.
	StandingBy []Session
}

// Partitions returns how many of the group's 64 partitions have a worker.
func (g *GroupWorkers) Partitions() (n int) {
	for _, o := range g.Owners {
		n += o.Partitions
	}
	return min(n, pgnames.Partitions)
}

// addSessions takes in the group's sessions, and returns the others.
func (g *GroupWorkers) addSessions(rows []eventsdb.WorkerSessionsRow, keys pgnames.Keys, reports []presence.Report) (others []eventsdb.WorkerSessionsRow) {
	var owners, standbys []lockHolder
	for _, row := range rows {
		h := newLockHolder(row, keys)
		isWorker := strings.HasPrefix(row.Application, pgnames.OwnerApplication)
		if isWorker {
			h.applyReport(reportOf(row.Pid, reports))
		}
		switch {
		case h.isOwner && isWorker:
			h.Group = g.Name
			owners = append(owners, h)
			g.Owners = append(g.Owners, h.Owner)
		case h.isOwner:
			g.BlockedBy = &h.Session
		case isWorker && (h.program != nil || g.Name == ""):
			standbys = append(standbys, h)
		default:
			others = append(others, row)
		}
	}
	g.Standbys = int64(len(standbys))
	for _, h := range standbys {
		g.StandingBy = append(g.StandingBy, h.Session)
		if len(owners) > 0 && !slices.ContainsFunc(owners, h.sameProgram) {
			g.Differing = append(g.Differing, h.Session)
		}
	}
	return others
}

// lockHolder is a session with its locks of one group.
type lockHolder struct {
	Owner
	isOwner    bool
	program *int32 // a checksum; workers of schema 15 show none
}

func newLockHolder(row eventsdb.WorkerSessionsRow, keys pgnames.Keys) lockHolder {
	h := lockHolder{Owner: Owner{
		Session:     Session{PID: row.Pid, User: row.UserName, Application: redact.Addresses(row.Application), Client: row.Client},
		Destination: pgnames.Destination(row.Application), Silent: secondsToAge(row.IdleS), sessionAge: time.Duration(row.AgeS * float64(time.Second)),
	}}
	for i, key := range row.FirstKeys {
		second := row.SecondKeys[i]
		exclusive := row.Exclusive[i]
		switch {
		case key == keys.Owner && exclusive: // it works alone
			h.isOwner = true
			h.Keeper = true
			h.partitionMask = math.MaxUint64
		case key == keys.Owner && second == 0:
			h.isOwner = true
		case key == keys.Keeper:
			h.Keeper = true
		case key == keys.Program:
			h.program = &second
		case key == keys.Partition && exclusive && second == pgnames.Partitions:
			h.partitionMask = math.MaxUint64
		case key == keys.Partition && exclusive:
			h.partitionMask |= 1 << uint32(second)
		}
	}
	h.Partitions = bits.OnesCount64(h.partitionMask)
	return h
}

func (h lockHolder) sameProgram(other lockHolder) bool {
	if h.program != nil && other.program != nil {
		return *h.program == *other.program
	}
	return h.Destination == other.Destination
}

// connectedWithin reports whether the worker is known to have connected within some time.
func (o Owner) connectedWithin(d time.Duration) bool { return o.sessionAge >= 0 && o.sessionAge < d }
