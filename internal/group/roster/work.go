package roster

import (
	"maps"
	"slices"
)

// work is what a takeover has to do, in the order of the fields.
type work struct {
	converts     bool // see [Editor.Convert]
	renames      []rename
	crossings    []crossing // between the names that result from the renames
	changes      changes
	groupChanged bool // its hook, or its list of versions
}

// handsOver reports whether progress passes from one name to another.
func (w work) handsOver() bool { return len(w.renames)+len(w.moves()) > 0 }

// resubscribes reports whether the active subscribers or their types change.
func (w work) resubscribes() bool {
	return w.handsOver() || slices.ContainsFunc(w.changes, change.resubscribes)
}

func (w work) isEmpty() bool {
	return !w.converts && !w.handsOver() && !w.groupChanged && !slices.ContainsFunc(w.changes, change.needsWork)
}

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

func (list changes) where(test func(change) bool) changes {
	return slices.DeleteFunc(slices.Clone(list), func(c change) bool { return !test(c) })
}

func (list changes) names() (names []string) {
	for _, c := range list {
		names = append(names, c.after.name)
	}
	return names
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

// affectsEvents reports whether existing events can change their meaning for the subscriber.
func (c change) affectsEvents() bool { return c.retypes() || c.catchesUp() }

func (c change) beginsBackfill() bool { return c.before.needsBackfill && c.after.status == active }

// needsSaving reports whether the subscriber's types and settings must be written.
func (c change) needsSaving() bool {
	outdated := c.before.needsBackfill || !maps.Equal(c.before.received, c.after.received)
	return c.activates() || !c.sameTypes() || outdated && c.after.status == active
}

func (c change) needsWork() bool {
	sameLineage := slices.Equal(c.before.knownTypes, c.after.knownTypes) && slices.Equal(c.before.formerNames, c.after.formerNames)
	return c.needsSaving() || c.removes() || c.catchesUp() || !sameLineage
}
