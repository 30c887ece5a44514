package status

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Session describes a PostgreSQL session, usually that of a worker. Fields that the current role
// may not see are empty.
type Session struct {
	// PID is the id of the PostgreSQL backend process, or 0 for a worker without a session.
	PID int32 `json:"pid"`
	// User is the session's database role.
	User string `json:"user"`
	// Application is the session's application_name.
	Application string `json:"application"`
	// Client is the client's network address. It is empty for a Unix socket.
	Client string `json:"client"`

	// The worker reports the remaining fields itself. They are empty without its report.

	Host      string `json:"host"`       // the host name, or the pod on Kubernetes
	ProcessID int    `json:"process_id"` // the worker's process id on Host
	Program   string `json:"program"`    // the name of the executable
	Version   string `json:"version"`    // the worker's version of Outbox
	Fault     string `json:"fault"`      // why the worker is degraded or cannot work, or ""

	report presence.Report
}

// Owner is an active worker: its session holds its group's ownership lock, so it delivers events.
type Owner struct {
	Session
	// Destination describes where the worker delivers to, as shown in its application_name.
	Destination string `json:"destination"`
	// Silent is the time since the session's last statement. See [SilentAfter]. It is 0 if the
	// current role may not see the session's activity.
	Silent time.Duration `json:"silent_ns"`
	// Partitions is how many of the group's 64 partitions this worker holds.
	Partitions int `json:"partitions"`
	// Keeper is true for the leader among the replicas, which runs shared tasks such as the
	// archive.
	Keeper bool `json:"keeper"`
	// Group is the name of the worker's group, or "" for the unnamed group.
	Group string `json:"group"`

	partitionMask uint64        // one bit for each partition that the worker holds
	sessionAge    time.Duration // negative if unknown
}

// SilentAfter is the longest time that a healthy [Owner] goes without a statement. A worker that is
// silent for longer may be hung.
const SilentAfter = 12 * time.Second

// Workers lists the workers of all groups, based on their database sessions. Those sessions are
// visible only on the primary server.
type Workers struct {
	// Owners lists the active workers, sorted by PID.
	Owners []Owner `json:"owners"`
	// BlockedBy is a session that holds an ownership lock although it is not a worker, or nil.
	BlockedBy *Session `json:"blocked_by"`
	// Standbys counts the workers that are waiting to take over.
	Standbys int64 `json:"standbys"`
	// Listeners counts the sessions on which workers listen for notifications.
	Listeners int64 `json:"listeners"`
	// StandingBy lists the standby workers, and the workers that report that they cannot open their
	// dedicated database session.
	StandingBy []Session `json:"standing_by"`
}

// FindWorkers returns the active workers and the standbys. Unlike [Look], it reads no events.
func FindWorkers(ctx context.Context, db transaction.DB) (w Workers, err error) {
	defer errtext.Wrap(&err, "look for workers")
	_, w, err = findWorkers(ctx, transaction.Queries(db))
	return w, err
}

// findWorkers returns the workers both by group and combined. groups is sorted by name, and always
// starts with the unnamed group.
func findWorkers(ctx context.Context, q *eventsdb.Queries) (groups []Group, all Workers, err error) {
	var rows []eventsdb.WorkerSessionsRow
	var named []eventsdb.KnownGroupsRow
	var reports []presence.Report
	err = batch.Do(ctx,
		batch.Named("look for sessions", batch.With(&rows, q.WorkerSessions, eventsdb.WorkerSessionsParams{
			ApplicationPrefix: pgnames.Application,
			Owner:             pgnames.OwnerApplication,
			Listener:          pgnames.ListenerApplication,
			SubscriberKey:     int64(pgnames.SubscriberLock),
		})),
		batch.Named("read the groups", batch.Into(&named, q.KnownGroups)),
		batch.With(&reports, presence.Read, q),
	)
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

	// The unnamed group comes last, and takes the sessions that belong to no named group.
	var unnamed eventsdb.KnownGroupsRow
	if len(named) > 0 && named[0].Name == "" {
		unnamed = named[0]
		named = named[1:]
	}
	for _, known := range append(named, unnamed) {
		g := Group{GroupWorkers: GroupWorkers{Name: known.Name, Owners: []Owner{}}, hasHook: known.Stamps}
		rows = g.addSessions(rows, pgnames.KeysOf(known.Number), reports)
		g.addSessionless(reports)
		g.lastRun = lastRunOf(g.Name, reports)
		all.StandingBy = append(all.StandingBy, g.StandingBy...)
		all.Owners = append(all.Owners, g.Owners...)
		all.Standbys += g.Standbys
		all.BlockedBy = cmp.Or(g.BlockedBy, all.BlockedBy)
		groups = append(groups, g)
	}

	slices.SortFunc(all.Owners, func(a, b Owner) int { return cmp.Compare(a.PID, b.PID) })
	slices.SortFunc(groups, func(a, b Group) int { return cmp.Compare(a.Name, b.Name) })
	return groups, all, nil
}

// GroupWorkers lists the workers of one group.
type GroupWorkers struct {
	// Name is the group's name, or "" for the unnamed group.
	Name string
	// Owners lists the active workers, sorted by PID.
	Owners []Owner
	// BlockedBy is a session that holds the group's lock although it is not a worker, or nil.
	BlockedBy *Session
	// Standbys counts the workers that are waiting to take over.
	Standbys int64
	// Differing lists the standbys whose configuration differs from that of the active workers.
	// These standbys receive no events.
	Differing []Session
	// StandingBy lists all standby workers, and the workers that report that they cannot open their
	// dedicated database session.
	StandingBy []Session
}

// Partitions returns how many of the group's 64 partitions have a worker.
func (g *GroupWorkers) Partitions() (n int) {
	for _, o := range g.Owners {
		n += o.Partitions
	}
	return min(n, pgnames.Partitions)
}

// addSessions adds the sessions that belong to g, judging by the advisory locks with g's keys. It
// returns the remaining sessions.
func (g *Group) addSessions(
	rows []eventsdb.WorkerSessionsRow, keys pgnames.Keys, reports []presence.Report,
) (others []eventsdb.WorkerSessionsRow) {
	var owners, standbys []lockHolder
	for _, row := range rows {
		h := newLockHolder(row, keys)
		// A session proxy can put a prefix before the name.
		isWorker := strings.Contains(row.Application, pgnames.OwnerApplication)
		if isWorker {
			h.applyReport(reportOf(row.Pid, reports))
		}
		switch {
		case h.isOwner && isWorker:
			h.Group = g.Name
			owners = append(owners, h)
			g.Owners = append(g.Owners, h.Owner)
		case h.isOwner, h.isMember, h.Keeper, h.Partitions > 0:
			// A worker takes the other locks only as an owner. A pooler's session can keep any of
			// them, even under a worker's name.
			g.lockHolders = append(g.lockHolders, h.Session)
			if h.isOwner {
				g.BlockedBy = &h.Session
			}
			if !isWorker { // It may hold the locks of other groups too.
				others = append(others, row)
			}
		case isWorker && h.program != 0:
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

// lockHolder is a session, together with what its advisory locks say about its role in one group.
type lockHolder struct {
	Owner
	isOwner  bool
	isMember bool // the replicas leave it a share of the partitions
	// program is a checksum of the worker's configuration, which is positive. It is 0 for a session
	// that is not a worker of the group.
	program int32
}

// newLockHolder decodes the advisory locks in row that have the given keys.
func newLockHolder(row eventsdb.WorkerSessionsRow, keys pgnames.Keys) lockHolder {
	h := lockHolder{Owner: Owner{
		Session: Session{
			PID:         row.Pid,
			User:        row.UserName,
			Application: redact.Addresses(row.Application),
			Client:      row.Client,
		},
		Destination: pgnames.Destination(row.Application),
		Silent:      time.Duration(max(0, row.IdleS) * float64(time.Second)),
		sessionAge:  time.Duration(row.AgeS * float64(time.Second)),
	}}

	for i, key := range row.FirstKeys {
		second := row.SecondKeys[i]
		exclusive := row.Exclusive[i]
		switch {
		case key == keys.Owner && exclusive:
			// A worker that holds the ownership lock exclusively shares no work with replicas.
			h.isOwner = true
			h.Keeper = true
			h.partitionMask = math.MaxUint64
		case key == keys.Owner && second == 0:
			h.isOwner = true
		case key == keys.Member:
			h.isMember = true
		case key == keys.Leader:
			h.Keeper = true
		case key == keys.Program:
			h.program = second
		case key == keys.Partition && exclusive && second == pgnames.Partitions:
			// A worker that is currently alone takes one lock for all partitions.
			h.partitionMask = math.MaxUint64
		case key == keys.Partition && exclusive:
			h.partitionMask |= uint64(row.Masks[i])
		}
	}
	h.Partitions = bits.OnesCount64(h.partitionMask)
	return h
}

// sameProgram reports whether two workers have the same configuration.
func (h lockHolder) sameProgram(other lockHolder) bool { return h.program == other.program }

// isFrozen reports whether the worker has been silent for longer than a healthy one is.
func (o Owner) isFrozen() bool { return o.Silent > SilentAfter }

// connectedWithin reports whether the worker is known to have connected less than d ago.
func (o Owner) connectedWithin(d time.Duration) bool { return o.sessionAge >= 0 && o.sessionAge < d }

// mayHangUnseen reports whether the worker would look the same to the current role if it were
// frozen. The server itself ends the session of a frozen pooled worker.
func (o Owner) mayHangUnseen() bool { return o.sessionAge < 0 && !pgnames.Pooled(o.Application) }

// applyReport copies a worker's status report into s. Workers write these reports to the database,
// to share what PostgreSQL cannot know: their host, version and current fault.
func (s *Session) applyReport(report presence.Report) {
	s.report = report
	s.Host = report.Host
	s.ProcessID = report.ID
	s.Program = report.Program
	s.Version = report.Version
	s.Fault = report.Fault.Reason
}

// reportOf returns the newest report of the session with the given pid, or the zero value.
func reportOf(pid int32, reports []presence.Report) presence.Report {
	i := slices.IndexFunc(reports, func(r presence.Report) bool { return r.Session == pid })
	if i < 0 {
		return presence.Report{}
	}
	return reports[i]
}

// addSessionless adds the workers that are known only from their reports: standbys behind a
// transaction pooler, and workers that cannot open their dedicated database session.
func (g *GroupWorkers) addSessionless(reports []presence.Report) {
	for _, report := range reports {
		if report.Session != 0 || report.Group != g.Name {
			continue
		}
		var s Session
		s.applyReport(report)
		g.StandingBy = append(g.StandingBy, s)
		if report.Fault.Kind == presence.NoSession {
			continue
		}
		g.Standbys++
		differs := func(o Owner) bool { return o.hasReport() && o.report.Subscriptions != report.Subscriptions }
		if slices.ContainsFunc(g.Owners, differs) {
			g.Differing = append(g.Differing, s)
		}
	}
}

// lastRunOf returns the report of a group's last drain, or the zero value.
func lastRunOf(group string, reports []presence.Report) presence.Run {
	for _, report := range reports {
		if report.LastRun != nil && report.Group == group {
			return *report.LastRun
		}
	}
	return presence.Run{}
}

// Replica is one row in the table of workers that `outbox status` and the console display.
type Replica struct {
	Session
	// Group is the name of the worker's group, or "" for the unnamed group.
	Group string
	// Partitions is how many of the 64 partitions the worker holds. It is 0 for a standby.
	Partitions int
	// Subscribers names the worker's subscribers or sinks, without the group prefix.
	Subscribers []string
	// State describes the worker's health in a few words, such as "ok" or "standby".
	State string
	// Verdict is the severity of State.
	Verdict Verdict
}

// Replicas returns the group's active workers, followed by its standbys.
func (g *Group) Replicas() (replicas []Replica) {
	for _, o := range g.Owners {
		r := g.replica(o.Session, "ok")
		r.Partitions = o.Partitions
		switch {
		case o.isFrozen():
			r.State = "silent for " + words.Duration(o.Silent)
			r.Verdict = Bad
		case o.isStopping() && r.Verdict == Well:
			r.State = "stopping"
		case g.writesBlocked && r.Verdict != Bad:
			r.State = "blocked"
			r.Verdict = Bad
		case o.mayHangUnseen() && r.Verdict == Well:
			r.State = "activity hidden"
		}
		replicas = append(replicas, r)
	}
	for _, s := range g.StandingBy {
		replicas = append(replicas, g.replica(s, "standby"))
	}
	return replicas
}

// replica builds the row for a worker. state is used unless the worker reports a fault.
func (g *Group) replica(s Session, state string) Replica {
	r := Replica{
		Session:     s,
		Group:       g.Name,
		Subscribers: g.subscribersOf(s),
		State:       cmp.Or(s.advice().state, state),
		Verdict:     Well,
	}
	switch {
	case s.isHalted():
		r.Verdict = Bad
	case s.Fault != "":
		r.Verdict = Warn
	}
	return r
}

// subscribersOf returns the names of a worker's subscribers. Without the worker's report, the
// group's subscribers are used instead. If such a worker is configured differently from its group,
// only the addresses of its sinks are known.
func (g *Group) subscribersOf(worker Session) (names []string) {
	if worker.report.Subscribers != "" {
		return strings.Split(worker.report.Subscribers, "\n")
	}

	for _, s := range g.Subscribers {
		if !s.Missing {
			names = append(names, strings.TrimPrefix(s.Name, g.Name+"/"))
		}
	}
	if len(names) == 0 || slices.Contains(g.Differing, worker) {
		return []string{cmp.Or(pgnames.Destination(worker.Application), "handlers")}
	}
	slices.Sort(names)
	return names
}

// hasReport reports whether the worker's report is known. Writing or reading it can fail.
func (s Session) hasReport() bool { return s.report.ID != 0 }

// location tells an operator where to find the worker, such as "on billing-7d4 (process 1, session
// 4585)". The text is meant to follow the word "worker". Without a report, it names only the
// session.
func (s Session) location() string {
	switch {
	case !s.hasReport():
		return fmt.Sprintf("of session %d", s.PID)
	case s.PID == 0:
		return fmt.Sprintf("on %s (process %d)", s.report.Host, s.report.ID)
	}
	return fmt.Sprintf("on %s (process %d, session %d)", s.report.Host, s.report.ID, s.PID)
}
