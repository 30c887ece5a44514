package roster

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/worker/periods"
)

// askAboutRenames logs a question for each new subscriber that may be a registered one under
// another name. Only the user knows, so nothing is moved.
func (r *Registrar) askAboutRenames(s snapshot) {
	rel := r.plan(s)
	for _, sub := range r.Subscribers {
		if name, _, _ := r.storedAs(s, sub); s.has(name) {
			continue
		}
		added := rel.unmoved(sub.Name, periods.NewSet(sub.Types, nil))
		for _, other := range s.subscribers {
			_, continues := r.subscriber(r.successor(s, other))
			switch {
			case added.Within(other.Types...).IsEmpty():
			case other.GroupName == r.Group && !continues:
				r.Log.Warn().Str("subscriber", sub.Name).Str("from", other.Name).
					Msg("subscriber_may_be_renamed: is this a rename? Then declare exactly that name with WithFormerName or --sink-former-name, or events are handled twice")
			case groups.Local(other.GroupName, other.Name) == groups.Local(r.Group, sub.Name):
				r.Log.Warn().Str("subscriber", sub.Name).Str("from", other.Name).
					Msg("group_may_be_renamed: is this the same service as that other group? Then stop both and run `outbox group rename`, or events are handled twice")
			}
		}
	}
}

// warnAboutLeftovers logs one warning for each registered subscriber that this program appears to
// have dropped or replaced.
func (r *Registrar) warnAboutLeftovers(ctx context.Context, q *eventsdb.Queries, s snapshot) error {
	for _, other := range s.subscribers {
		var text string
		switch {
		case other.Name == groups.OwnPoller && s.hasOwnPoller() && r.Hooked:
			text = "own_poller_publishes: the audit and OnPublished see only the events that are still unpublished when `outbox subscriber forget own-poller` retires your poller"
		case other.GroupName == r.Group && other.Missing:
			text = "subscriber_missing: this program does not have the subscriber, so its events are not delivered; if it was renamed, run `outbox subscriber rename`, and if it was removed permanently, `outbox subscriber forget`"
		case other.GroupName == "" && r.Group != "" && slices.Contains(r.Names(), groups.Stored(r.Group, other.Name)):
			stopped, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: other.Name})
			if err != nil {
				return err
			}
			if !stopped { // Another running program has a subscriber of the same name.
				continue
			}
			text = "unnamed_group_remains: events stay unpublished while it does not run; if that was this program, see \"Naming a running program\" in docs/unnamed-group.md"
		}
		if text != "" && !slices.Contains(r.warned, other.Name) {
			r.warned = append(r.warned, other.Name)
			r.Log.Warn().Str("subscriber", other.Name).Msg(text)
		}
	}
	return nil
}
