package roster

import (
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
)

// noteWarning reports whether the warning with the given key is due, which it is only once.
func (r *Registrar) noteWarning(key string) (due bool) {
	due = !slices.Contains(r.warned, key)
	if due {
		r.warned = append(r.warned, key)
	}
	return due
}

// askAboutGroup warns about each new subscriber that has the name and a type of one in another
// group.
func (r *Registrar) askAboutGroup(next state, w work) {
	for _, c := range w.changes.where(change.adds) {
		sub := c.after
		added := w.moves().unmoved(sub.name, periods.NewSet(sub.types, nil))
		due := r.noteWarning("adds " + sub.name)
		for _, other := range next.others {
			if due && other.localName() == sub.localName() && !added.Within(other.types...).IsEmpty() {
				r.Log.Warn().Str("subscriber", sub.name).Str("from", other.name).
					Msg("group_may_be_renamed: is this the same service as that other group? Then stop both and run `outbox group rename`, or events are handled twice")
			}
		}
	}
}

// warnAboutLeftovers logs one warning for each registered subscriber that this program appears to
// have dropped or replaced.
func (r *Registrar) warnAboutLeftovers(s state) {
	for _, other := range s.registered() {
		var text string
		switch {
		case other.isOwnPoller() && r.Hooked:
			text = "own_poller_publishes: the audit and OnPublished see only the events that are still unpublished when `outbox subscriber forget own-poller` retires your poller"
		case other.group == r.Group && other.status == missing:
			text = "subscriber_missing: this program does not have the subscriber, so its events are not delivered; if it was renamed, run `outbox subscriber rename`, and if it was removed permanently, `outbox subscriber forget`"
		}
		due := text != "" && r.noteWarning(other.name)
		if due {
			r.Log.Warn().Str("subscriber", other.name).Msg(text)
		}
	}
}
