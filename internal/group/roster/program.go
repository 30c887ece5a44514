package roster

import (
	"slices"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
)

// Program is the configuration that all replicas of a group share.
type Program struct {
	Group string
	// Since is the start time for new subscribers. Zero means the time of the
	// first registration.
	Since time.Time
	// BeginNow makes new subscribers skip the events from before their first replica was ready.
	BeginNow bool
	// Hooked is true if the audit or OnPublished runs in the transaction that sets published_at.
	Hooked       bool
	Subscribers  []Subscriber
	Declarations []dispatch.Declaration
	// InTest lets a program start without declarations, because it replaces no running version.
	InTest bool
	// Received has one map per element of Subscribers. It states, by event type, whether the
	// subscriber gets the events that an inbox received from other services. Nil means unknown.
	Received []map[string]bool
}

// Subscriber is one subscriber of a program.
type Subscriber struct {
	Name        string   // the name in the database, including the group prefix
	Types       []string // the subscribed event types, sorted
	Patterns    []string // the same types as SQL LIKE patterns
	FormerNames []string // the names in earlier versions, without the group prefix
}

// Unwanted is the error text of a dead letter whose subscriber has stopped subscribing to its type.
// Do not change it: queries find existing rows by this text.
const Unwanted = "the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again"

// Subscribers builds a group's list of subscribers. types[i] holds the event types of names[i].
func Subscribers(group string, names []string, types [][]string, formerNames map[string][]string) []Subscriber {
	list := make([]Subscriber, len(names))
	for i, name := range names {
		s := Subscriber{Name: groups.Stored(group, name), Types: periods.Union(types[i], nil)}
		for _, former := range formerNames[name] {
			s.FormerNames = append(s.FormerNames, groups.Local(group, former)) // Commands show it with the group.
		}
		s.Patterns = periods.Patterns(s.Types)
		list[i] = s
	}
	return list
}

// Names returns the stored names of the subscribers.
func (p *Program) Names() []string {
	names := []string{}
	for _, s := range p.Subscribers {
		names = append(names, s.Name)
	}
	return names
}

func (p *Program) has(name string) bool { return slices.Contains(p.Names(), name) }

// flattenPatterns returns every (subscriber, pattern) pair, as two parallel arrays for a query.
func flattenPatterns(list []Subscriber) (names, patterns []string) {
	for _, s := range list {
		names = append(names, slices.Repeat([]string{s.Name}, len(s.Patterns))...)
		patterns = append(patterns, s.Patterns...)
	}
	return names, patterns
}
