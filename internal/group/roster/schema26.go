// Only workers of schema 26 need this file. They know no links, but keep for each subscriber one
// set of the types that have moved to it or from it.

package roster

import (
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// linksOfSchema26 returns links for the moves that such a worker has made to r, whose row is own.
func linksOfSchema26(r record, own eventsdb.RosterSubscribersRow, rows []eventsdb.RosterSubscribersRow) (links []link) {
	moved := periods.NewSet(own.MovedTypes, own.MovedExcept).Within(r.types...)
	for _, l := range r.links {
		if l.Moved {
			moved = moved.Except(l.Types.Include...)
		}
	}
	for _, peer := range rows {
		types := moved.Intersect(periods.NewSet(peer.MovedTypes, peer.MovedExcept))
		if peer.GroupName == r.group && peer.Name != r.name && !types.IsEmpty() {
			links = append(links, link{groups.Local(r.group, peer.Name), types, true})
		}
	}
	return links
}

// movedTypesForSchema26 returns the set with which such a worker can revert the moves of r.
func (s state) movedTypesForSchema26(r record) periods.Set {
	moved := periods.NewSet(nil, nil)
	for _, holder := range s.all() {
		for _, l := range holder.links {
			if l.Moved && (holder.name == r.name || groups.Stored(s.group, l.Peer) == r.name) {
				moved = moved.Union(l.Types)
			}
		}
	}
	return moved
}
