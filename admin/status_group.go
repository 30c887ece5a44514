package admin

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Group says how one worker program is, with its replicas.
type Group struct {
	GroupWorkers
	Subscribers []SubscriberStatus
	// Lacks counts the events that some of its subscribers have yet to get, dead letters aside.
	// OldestAt is when the oldest of them occurred; nil: there is none.
	Lacks    Number
	OldestAt *time.Time
	Dead     Number
	// Stamps says that the group sets published_at, alone or with others.
	Stamps bool
	// OwnPoller says that the group is the poller of an adopted table, and has no worker of ours.
	OwnPoller bool
	// Awaited has the subscriptions that only standbys of the group have, or had.
	Awaited []Awaited

	gatesPublishedAt bool // an event stays unpublished until this group has read it
	hasUnpublished  bool // it lacks such an event
	hasHook    bool // it has Audit or OnPublished
	writesBlocked bool // the database takes no marks
	workersUnknown  bool // the server is a standby, which shows no workers
}

// Groups returns the groups by name. The unnamed one is among them if it has a subscriber or a
// worker. Counts stop as in [Look].
func Groups(ctx context.Context, db DB) ([]Group, error) {
	o, err := Look(ctx, db)
	if err != nil {
		return nil, err
	}
	return o.Groups, nil
}

// readGroups returns the groups with their workers, but without counts.
func (r *roster) readGroups(ctx context.Context) ([]Group, Workers, error) {
	groups, all, err := findWorkers(ctx, r.q)
	if err != nil {
		return nil, all, err
	}
	hasUnnamed := slices.ContainsFunc(r.members, func(m *member) bool { return m.Registered && m.GroupName == "" })
	if !hasUnnamed && len(groups[0].Owners) == 0 {
		groups = groups[1:]
	}
	anyHook := slices.ContainsFunc(groups, func(g Group) bool { return g.hasHook })
	for i := range groups {
		g := &groups[i]
		g.OwnPoller = g.Name == "" && len(g.Owners) == 0 && r.loneSubscriber() == OwnPoller && r.member(OwnPoller).OwnPoller
		g.gatesPublishedAt = g.Name == "" || !hasUnnamed
		g.Stamps = g.Name == "" || !hasUnnamed && g.hasHook == anyHook
	}
	return groups, all, nil
}

// UnnamedLabel stands for the unnamed group in tables.
const UnnamedLabel = "(unnamed)"

// Label returns the group's name for a table.
func (g *GroupWorkers) Label() string {
	if g.Name == "" {
		return UnnamedLabel
	}
	return g.Name
}

// displayName returns the group's name for a sentence.
func (g *GroupWorkers) displayName() string {
	if g.Name == "" {
		return "the unnamed group"
	}
	return "group " + g.Name
}

// State says in a few words how the group is, and how bad that is.
func (g *Group) State() (string, Verdict) {
	switch {
	case g.OwnPoller:
		return "your own poller", Well
	case g.workersUnknown:
		return "unknown", Warn
	case len(g.Owners) == 0:
		return "down", Bad
	case g.writesBlocked:
		return "blocked", Bad
	case slices.ContainsFunc(g.Owners, func(o Owner) bool { return o.Silent > SilentAfter }):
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
	}
	return "ok", Well
}

// hasUnservedPartitions reports whether partitions are without a worker, although no replica has just joined.
func (g *Group) hasUnservedPartitions() bool {
	return len(g.Owners) > 0 && g.Partitions() < pgnames.Partitions &&
		!slices.ContainsFunc(g.Owners, func(o Owner) bool { return o.connectedWithin(rebalanceGrace) }) &&
		!slices.ContainsFunc(g.Subscribers, func(s SubscriberStatus) bool { return s.Started != nil })
}

// rebalanceGrace is how long replicas may take to divide the partitions anew.
const rebalanceGrace = 3 * time.Second

// HoldsBack names what waits for the group: "published_at" and "archive", the latter, or nothing.
// An event that failed or is sent again holds back only the archive.
func (g *Group) HoldsBack() []string {
	switch down := len(g.Owners) == 0 && !g.OwnPoller && !g.workersUnknown; {
	case g.gatesPublishedAt && (down || g.hasUnpublished):
		return []string{"published_at", "archive"}
	case down, g.Lacks != Number{}, g.Dead.N > 0:
		return []string{"archive"}
	}
	return []string{}
}
