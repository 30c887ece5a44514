package roster

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
)

// state is the roster as one group sees it.
type state struct {
	group    string
	records  map[string]record // the group's subscribers, by stored name
	others   []record          // the subscribers of other groups
	numbers  map[string]int16  // the groups that have a row
	hooked   []string          // the groups with a hook: see [Program.Hooked]
	versions []string          // those that the group has run: see [state.version]
}

// record is what the roster knows about one subscriber.
type record struct {
	name, group string
	status      status
	types       []string    // as last subscribed; see [record.hasUnknownTypes]
	activeTypes []string    // those that workers deliver now
	waiting     periods.Set // the types whose new events wait
	periods     []periods.Period
	received    map[string]bool // see [Program.Received]

	// The lineage is what later versions must know about earlier ones.
	knownTypes  []string // the present and the dropped types
	formerNames []string // without the group prefix
	links       []link

	registration  int64
	rowReader     bool // its only progress is in the rows of events.outbox
	needsBackfill bool // only a scan of the whole table can find its earlier events
	needsClaim    bool // it has yet to look at the events that had no subscriber
}

type status int

const (
	unregistered status = iota // at most a standby has had the name
	missing
	active
)

// find returns the record of a subscriber of the group, registered or not.
func (s state) find(name string) record {
	if r, found := s.records[name]; found {
		return r
	}
	return record{name: name, group: s.group}
}

// all returns the records of the group, sorted by name.
func (s state) all() (list []record) {
	for _, name := range slices.Sorted(maps.Keys(s.records)) {
		list = append(list, s.records[name])
	}
	return list
}

// registered returns the registered subscribers of all groups.
func (s state) registered() []record {
	return slices.DeleteFunc(append(s.all(), s.others...), func(r record) bool { return r.status == unregistered })
}

func (s state) has(name string) bool { return s.find(name).status != unregistered }

// registration returns the fencing token that all active subscribers of the group have, or 0.
func (s state) registration() (token int64) {
	for _, r := range s.records {
		switch {
		case r.status != active:
		case r.registration == 0, token != 0 && r.registration != token:
			return 0
		default:
			token = r.registration
		}
	}
	return token
}

// version returns a digest of the active subscribers' names and types, or "" if none is active.
// Digests are stored, so the method must not change.
func (s state) version() (digest string) {
	for _, r := range s.all() {
		if r.status == active {
			digest = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%s%+q%+q", digest, r.localName(), r.activeTypes)))
		}
	}
	return digest
}

// hasUnknownTypes reports whether r was registered without types, as by an adoption or a repair.
// All events count as its own until a worker records its types.
func (r record) hasUnknownTypes() bool { return r.status != unregistered && r.types == nil }

// isOwnPoller reports whether r stands for the service's own poller, which delivered the events
// before Outbox adopted the table.
func (r record) isOwnPoller() bool { return r.name == groups.OwnPoller && r.hasUnknownTypes() }

func (r record) localName() string { return groups.Local(r.group, r.name) }

// names returns the present and the former names, without the group prefix.
func (r record) names() []string { return append([]string{r.localName()}, r.formerNames...) }

// waitsFor reports whether events of the given types can wait in the subscriber's periods.
func (r record) waitsFor(types ...string) bool {
	return slices.ContainsFunc(r.periods, func(p periods.Period) bool { return p.HasEventsFor(types) })
}

// withTypes returns r with new types. The types that it drops begin to wait, unless they move.
func (r record) withTypes(types []string, moved moves) record {
	dropped := moved.unmoved(r.name, periods.NewSet(r.types, types))
	// Unite the smallest sets, because a union can be too large: see [periods.Set].
	r.waiting = r.waiting.Except(types...).Union(dropped)
	r.types = types
	return r
}
