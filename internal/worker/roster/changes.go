package roster

import (
	"maps"
	"slices"
)

// change is one subscriber's part of a takeover. Both records can be equal.
type change struct{ before, after record }

type changes []change

// changesTo pairs the records of next with those of s.
func (s state) changesTo(next state) (list changes) {
	for _, r := range next.all() {
		list = append(list, change{s.find(r.name), r})
	}
	return list
}

// where returns the new records of the changes that pass the test.
func (list changes) where(test func(change) bool) (records []record) {
	for _, c := range list {
		if test(c) {
			records = append(records, c.after)
		}
	}
	return records
}

func (c change) adds() bool      { return c.before.status == unregistered && c.after.status == active }
func (c change) activates() bool { return c.before.status != active && c.after.status == active }
func (c change) removes() bool   { return c.before.status == active && c.after.status == missing }
func (c change) sameTypes() bool { return slices.Equal(c.before.types, c.after.types) }

// retypes reports whether a subscriber with known types gets other ones.
func (c change) retypes() bool { return c.before.types != nil && !c.sameTypes() }

func (c change) resubscribes() bool { return c.before.status != c.after.status || !c.sameTypes() }

// empties reports whether a removed subscriber has given all its types away, and waits for none. It
// is unregistered then, unless it has kept an event.
func (c change) empties() bool {
	return c.removes() && c.retypes() && len(c.after.types) == 0 && !c.before.waitsFor("*")
}

// catchesUp reports whether events of the subscriber's new types are waiting for it.
func (c change) catchesUp() bool {
	return c.after.status == active && c.before.waitsFor(c.after.types...)
}

// needsSaving reports whether the subscriber's types and settings must be written.
func (c change) needsSaving() bool {
	outdated := c.before.needsBackfill || !maps.Equal(c.before.received, c.after.received)
	return c.activates() || !c.sameTypes() || outdated && c.after.status == active
}

func (c change) needsWork() bool {
	sameLineage := slices.Equal(c.before.knownTypes, c.after.knownTypes) && slices.Equal(c.before.formerNames, c.after.formerNames)
	return c.needsSaving() || c.removes() || c.catchesUp() || !sameLineage
}
