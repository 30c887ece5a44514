package roster

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
)

// noteWarning reports whether the warning with the given key is due, which it is only once.
func (r *Registrar) noteWarning(key string) (due bool) {
	due = !slices.Contains(r.warned, key)
	if due {
		r.warned = append(r.warned, key)
	}
	return due
}

// askAboutPlan logs what only the author of the version can know.
func (r *Registrar) askAboutPlan(next state, w work) {
	for _, c := range w.crossings {
		due := r.noteWarning(fmt.Sprint(c))
		if due && (c.verdict == assumed || c.verdict == undecided) {
			r.askAboutMove(c, next.find(c.taker))
		}
	}
	for _, c := range w.changes.where(change.adds) {
		sub := c.after
		added := w.moves().unmoved(sub.name, periods.NewSet(sub.types, nil))
		due := r.noteWarning("adds " + sub.name)
		for _, other := range slices.Concat(next.all(), next.others) {
			switch {
			case !due, added.Within(other.types...).IsEmpty():
			case other.group == r.Group && other.status == missing:
				r.Log.Warn().Str("subscriber", sub.name).Str("from", other.name).
					Msg("subscriber_may_be_renamed: is this a rename? Then declare exactly that name with WithFormerName or --sink-former-name, or events are handled twice")
			case other.group != r.Group && other.localName() == sub.localName():
				r.Log.Warn().Str("subscriber", sub.name).Str("from", other.name).
					Msg("group_may_be_renamed: is this the same service as that other group? Then stop both and run `outbox group rename`, or events are handled twice")
			}
		}
	}
}

// askAboutMove logs the declaration that each of the taker's subscriptions lacks.
func (r *Registrar) askAboutMove(c crossing, taker record) {
	text := "type_may_have_moved: did you mean a move? Then add the option or flag before this version takes over, or events are handled twice. If not, use WithUnrelatedSubscriber or --sink-unrelated-subscriber instead"
	if c.verdict == assumed {
		text = "move_undeclared: the type moves with its progress; confirm that with the option or flag. If it must not move, use WithUnrelatedSubscriber or --sink-unrelated-subscriber instead"
	}
	giver := groups.Local(r.Group, c.giver)
	for _, t := range taker.types {
		if !c.types.Within(t).IsEmpty() {
			r.Log.Warn().Str("subscriber", c.taker).Str("from", c.giver).Str("event_type", t).
				Str("option", fmt.Sprintf("outbox.WithFormerSubscriber(%q)", giver)).
				Str("flag", "--sink-former-subscriber "+words.Shell(taker.localName()+"="+giver+":"+t)).Msg(text)
		}
	}
}

// warnAboutLeftovers logs one warning for each registered subscriber that this program appears to
// have dropped or replaced.
func (r *Registrar) warnAboutLeftovers(s state) {
	for _, other := range slices.Concat(s.all(), s.others) {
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
