package status

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Group is the status of a group: one worker program with its replicas and subscribers. Each group
// consumes the outbox independently of the others.
type Group struct {
	GroupWorkers
	// Subscribers holds the status of each of the group's subscribers, sorted by name.
	Subscribers []SubscriberStatus
	// Lacks counts the events that at least one of the subscribers has yet to receive, excluding
	// dead letters.
	Lacks states.Number
	// OldestAt is when the oldest of those events occurred, or nil if there is none.
	OldestAt *time.Time
	// Dead counts the dead letters of the group's subscribers.
	Dead states.Number
	// Stamps is true if the group sets published_at, alone or together with other groups.
	Stamps bool
	// OwnPoller is true if the group stands for the service's own poller, and so has no Outbox
	// worker. See the constant [groups.OwnPoller].
	OwnPoller bool
	// Awaited lists the subscriptions that only standbys or earlier versions of the group have.
	Awaited []Awaited
	// BetweenRuns is true if the group has no worker, but its last drain has declared a deadline for
	// the next one, which has not passed. Such a group is not down.
	BetweenRuns bool

	lockHolders []Session    // the sessions that hold its locks, but are not workers
	lastRun     presence.Run // the group's last drain, or the zero value

	gatesPublishedAt bool // events stay unpublished until this group has finished with them
	hasUnpublished   bool // an unpublished event is waiting for this group
	hasHook          bool // the group's workers use Audit or OnPublished
	writesBlocked    bool // the database keeps all workers from recording deliveries
	workersUnknown   bool // the server is a PostgreSQL standby, which cannot see workers
}

// ReadGroups returns the groups with their workers, but without event counts.
func ReadGroups(ctx context.Context, r *states.Roster, now time.Time) ([]Group, Workers, error) {
	list, all, err := findWorkers(ctx, r.Queries)
	if err != nil {
		return nil, all, err
	}
	hasUnnamed := slices.ContainsFunc(r.Members, func(m *states.Member) bool { return m.Registered && m.GroupName == "" })
	if !hasUnnamed && len(list[0].Owners) == 0 {
		list = list[1:]
	}

	// A row reader, which is in the unnamed group, sets published_at. Otherwise the group that uses
	// Audit or OnPublished sets it. If there is no such group either, all groups do.
	hasRowReader := slices.ContainsFunc(r.Members, (*states.Member).IsRowReader)
	anyHook := slices.ContainsFunc(list, func(g Group) bool { return g.hasHook })
	for i := range list {
		g := &list[i]
		g.OwnPoller = g.Name == "" && len(g.Owners) == 0 && r.LoneRowReader() == groups.OwnPoller && r.Member(groups.OwnPoller).OwnPoller
		g.BetweenRuns = len(g.Owners) == 0 && g.BlockedBy == nil && now.Before(g.lastRun.NextBy)
		g.gatesPublishedAt = g.Name == "" || !hasRowReader
		g.Stamps = hasRowReader && g.Name == "" || !hasRowReader && g.hasHook == anyHook
	}
	return list, all, nil
}

// UnnamedLabel is shown in tables in place of the unnamed group's empty name.
const UnnamedLabel = "(unnamed)"

// Label returns the group's name, or [UnnamedLabel] for the unnamed group.
func (g *GroupWorkers) Label() string {
	if g.Name == "" {
		return UnnamedLabel
	}
	return g.Name
}

// State returns a short description of the group's health, such as "ok" or "down", and its
// severity.
func (g *Group) State() (string, Verdict) {
	switch {
	case g.OwnPoller:
		return "your own poller", Well
	case g.workersUnknown:
		return "unknown", Warn
	case g.isDown():
		return "down", Bad
	case g.writesBlocked:
		return "blocked", Bad
	case slices.ContainsFunc(g.Owners, Owner.isFrozen):
		return "a worker is silent", Bad
	case slices.ContainsFunc(g.Owners, Owner.isHalted):
		return "a worker fails", Bad
	case slices.ContainsFunc(g.Subscribers, func(s SubscriberStatus) bool { return s.Started != nil }):
		return "starting", Warn
	case g.hasUnservedPartitions():
		return "partly served", Bad
	case len(g.Differing) > 0:
		return "programs differ", Warn
	case slices.ContainsFunc(g.Subscribers, func(s SubscriberStatus) bool { return s.severity() > 0 }):
		return "has problems", Warn
	case g.BetweenRuns:
		return "between runs", Well
	}
	return "ok", Well
}

// isDown reports whether nobody delivers the group's events.
func (g *Group) isDown() bool {
	return len(g.Owners) == 0 && !g.OwnPoller && !g.BetweenRuns && !g.workersUnknown
}

// hasUnservedPartitions reports whether a running group leaves partitions without a worker. It
// ignores the expected gaps while replicas rebalance or a subscriber starts.
func (g *Group) hasUnservedPartitions() bool {
	return len(g.Owners) > 0 && g.Partitions() < pgnames.Partitions &&
		!slices.ContainsFunc(g.Owners, func(o Owner) bool { return o.connectedWithin(rebalanceGrace) }) &&
		!slices.ContainsFunc(g.Subscribers, func(s SubscriberStatus) bool { return s.Started != nil })
}

// rebalanceGrace is how long replicas may take to rebalance the partitions after one has joined.
const rebalanceGrace = 3 * time.Second

// HoldsBack returns what this group is delaying: "published_at" (marking events as published) and
// "archive" (deleting them), only "archive", or neither. A replay delays only the archive.
func (g *Group) HoldsBack() []string {
	down := g.isDown()
	switch {
	case g.gatesPublishedAt && (down || g.hasUnpublished):
		return []string{"published_at", "archive"}
	case down, g.Lacks != states.Number{}, g.Dead.N > 0:
		return []string{"archive"}
	}
	return []string{}
}

// displayName returns the group's name for use in a sentence.
func (g *Group) displayName() string { return groups.Describe(g.Name) }
