package roster

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// changes is the difference between a worker's configuration (its [Program]) and the roster, the
// groups and subscribers that are registered in the database.
type changes struct {
	// added lists the subscribers that are not registered yet.
	added []Subscriber
	// save lists the subscriber rows that must be written.
	save []eventsdb.SaveSubscriberParams
	// retyped lists the registered subscribers whose event types have changed.
	retyped []Subscriber
	// missing lists the registered subscribers that the program has newly left out.
	missing []string
	// behind lists the subscribers for which events of their types wait in periods.
	behind []Subscriber
	// heirs lists the unnamed group's existing subscribers if another one is joining or a type is
	// dropped. They inherit the failures in the columns of events.outbox, which name no subscriber,
	// as rows of events.outbox_owed.
	heirs []Subscriber
	// resubscribes is true if the running subscribers or their types change.
	resubscribes bool
	// lineageChanged is true if a subscriber has types or former names that its lineage lacks.
	lineageChanged bool
	// hookChanged is true if the group has gained or lost a hook. See [Program.Hooked].
	hookChanged bool
}

func (c changes) isEmpty() bool {
	return len(c.save)+len(c.missing)+len(c.behind) == 0 && !c.hookChanged && !c.lineageChanged
}

// compare returns the changes that make the roster s match p. It has no side effects.
func (p *Program) compare(s snapshot) (c changes) {
	c.hookChanged = p.Group != "" && s.group(p.Group).Stamps != p.Hooked
	since := pgtype.Timestamptz{Time: p.Since, Valid: true}
	if p.Group == "" {
		since = infinity
	}

	var staying, leaving []Subscriber
	var dropped []string
	for i, sub := range p.Subscribers {
		row, registered := s.subscriber(sub.Name)
		if !registered {
			row = eventsdb.RosterSubscribersRow{Since: since, Missing: true}
			c.added = append(c.added, sub)
		}
		sameTypes := row.Types != nil && slices.Equal(row.Types, sub.Types)
		dropped = append(dropped, periods.Uncovered(row.Types, sub.Types)...)
		c.resubscribes = c.resubscribes || row.Missing || !sameTypes
		needsScan := row.Walking || p.needsFullScan(row)
		received, sameReceived := p.receivedColumn(i, row.Received)
		if row.Missing || !sameTypes || !sameReceived || needsScan != row.Walking {
			c.save = append(c.save, eventsdb.SaveSubscriberParams{
				Name:      sub.Name,
				GroupName: p.Group,
				Types:     sub.Types,
				Patterns:  patternsFor(row, sub.Types),
				Since:     since,
				Walks:     needsScan,
				Received:  received,
			})
		}
		if row.Types != nil && !sameTypes {
			c.retyped = append(c.retyped, sub)
		}
		if s.waitsFor(sub.Name, sub.Types) {
			c.behind = append(c.behind, sub)
		}
		lineage := p.lineage(release{}, row, sub)
		if !slices.Equal(lineage.KnownTypes, row.KnownTypes) || !slices.Equal(lineage.FormerNames, row.FormerNames) {
			c.lineageChanged = true
		}
		if !row.Missing {
			staying = append(staying, Subscriber{Name: sub.Name, Patterns: periods.Patterns(periods.Union(row.Types, sub.Types))})
		}
	}

	names := p.Names()
	for _, row := range s.subscribers {
		if row.GroupName != p.Group || row.Missing || slices.Contains(names, row.Name) {
			continue
		}
		c.missing = append(c.missing, row.Name)
		c.resubscribes = true
		if row.Types != nil { // A subscriber without recorded types may be long gone.
			leaving = append(leaving, Subscriber{Name: row.Name, Patterns: row.Patterns})
		}
	}
	switch {
	case p.Group != "":
	case !p.Lone() && len(staying) < len(p.Subscribers):
		c.heirs = slices.Concat(staying, leaving)
	default:
		c.heirs = s.heirsOf(dropped)
	}
	return c
}

// patternsFor returns the patterns to store with a subscriber's new types. A worker before schema
// version 26 keeps the pattern of a dropped type until its backfill has dealt with the backlog. If
// that backfill is unfinished, the pattern stays.
func patternsFor(row eventsdb.RosterSubscribersRow, types []string) []string {
	if row.Types == nil {
		return periods.Patterns(types)
	}
	unfinished := periods.Uncovered(periods.Types(row.Patterns), slices.Concat(row.Types, types))
	return periods.Patterns(slices.Concat(types, unfinished))
}

// receivedColumn returns the value of the "received" column for the subscriber at the given index,
// and reports whether it equals stored.
func (p *Program) receivedColumn(subscriber int, stored []byte) (column []byte, same bool) {
	if subscriber >= len(p.Received) {
		return nil, stored == nil
	}
	column, _ = json.Marshal(p.Received[subscriber]) // A map of booleans always marshals.
	var previous map[string]bool
	err := json.Unmarshal(stored, &previous)
	return column, err == nil && maps.Equal(previous, p.Received[subscriber])
}

// needsFullScan reports whether the subscriber must receive the events published after row.Since,
// and only a scan of the whole table can find them. db/schema/06_subscribers.sql calls that scan a
// walk.
func (p *Program) needsFullScan(row eventsdb.RosterSubscribersRow) bool {
	if p.Group == "" {
		return row.Since.InfinityModifier != pgtype.Infinity
	}
	return row.Since.InfinityModifier != pgtype.NegativeInfinity && !row.HasCheckpoint
}
