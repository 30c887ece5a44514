package roster

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// changes is how a program differs from the stored roster.
type changes struct {
	added   []Subscriber // that are not registered yet
	save    []eventsdb.SaveSubscriberParams
	retyped []Subscriber // known ones with other types
	missing []string     // that were not missing before
	heirs   []Subscriber // get the failures in the columns of events, since a subscriber joins them
	stamps  bool         // the group has got a hook, or lost it
}

func (c changes) none() bool { return len(c.save)+len(c.missing) == 0 && !c.stamps }

// compare is pure.
func (p *Program) compare(s stored) (c changes) {
	c.stamps = p.Group != "" && s.group(p.Group).Stamps != p.Hooked
	since := pgtype.Timestamptz{Time: p.Since, Valid: true}
	if p.Group == "" {
		since = never
	}
	var staying, leaving []Subscriber
	for i, sub := range p.Subscribers {
		was, registered := s.subscriber(sub.Name)
		if !registered {
			was = eventsdb.RosterSubscribersRow{Since: since, Missing: true}
			c.added = append(c.added, sub)
		}
		patterns := sub.Patterns
		same := was.Types != nil && slices.Equal(was.Types, sub.Types)
		dropped := periods.Uncovered(periods.Types(was.Patterns), sub.Types)
		if was.Types != nil && len(dropped) > 0 { // it lacks their events until a walk has narrowed the patterns
			patterns = periods.Union(patterns, periods.Patterns(dropped))
		}
		walks := was.Walking || p.needsWholeWalk(was)
		received, sameReceived := p.received(i, was.Received)
		if was.Missing || !same || !sameReceived || walks != was.Walking {
			c.save = append(c.save, eventsdb.SaveSubscriberParams{
				Name: sub.Name, GroupName: p.Group, Types: sub.Types, Patterns: patterns, Since: since, Walks: walks, Received: received,
			})
		}
		if was.Types != nil && !same {
			c.retyped = append(c.retyped, sub)
		}
		if !was.Missing {
			staying = append(staying, Subscriber{Name: sub.Name, Patterns: patterns})
		}
	}
	names := p.Names()
	for _, was := range s.subscribers {
		if was.GroupName != p.Group || was.Missing || slices.Contains(names, was.Name) {
			continue
		}
		c.missing = append(c.missing, was.Name)
		if was.Types != nil { // else it may have been gone for long
			leaving = append(leaving, Subscriber{Name: was.Name, Patterns: was.Patterns})
		}
	}
	if p.Group == "" && !p.Lone() && len(staying) < len(p.Subscribers) {
		c.heirs = slices.Concat(staying, leaving)
	}
	return c
}

// received returns the column of that name for a subscriber, and whether it is stored already.
func (p *Program) received(subscriber int, stored []byte) (column []byte, same bool) {
	if subscriber >= len(p.Received) {
		return nil, stored == nil
	}
	column, _ = json.Marshal(p.Received[subscriber]) // cannot fail for this type
	var was map[string]bool
	err := json.Unmarshal(stored, &was)
	return column, err == nil && maps.Equal(was, p.Received[subscriber])
}

// needsWholeWalk reports whether a subscriber is owed the events that were published since a time,
// and only a walk through all events can find them: see migration 00016.
func (p *Program) needsWholeWalk(row eventsdb.RosterSubscribersRow) bool {
	if p.Group == "" {
		return row.Since.InfinityModifier != pgtype.Infinity
	}
	return row.Since.InfinityModifier != pgtype.NegativeInfinity && !row.HasCheckpoint
}
