package migrations

import (
	"context"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// breaksHistory reports whether d makes the subscription history unreliable. Package admin uses
// that history (events.outbox_subscription) to tell whether an event was delivered or skipped. It
// is unreliable if its trigger missed changes, or if a table that those answers depend on was lost.
func breaksHistory(d schema.Difference) bool {
	switch d.Want.Kind {
	case schema.KindTrigger:
		return strings.Contains(d.Want.Definition, "outbox_track_subscriptions()")
	case schema.KindTable:
		return slices.Contains([]string{"outbox_subscription", "outbox_owed", "outbox_mark", "outbox_action"}, d.Want.Name)
	}
	return false
}

// restartHistory resets the subscription history. Earlier deliveries are then reported as unknown.
func (r *repairer) restartHistory(ctx context.Context) error {
	return r.run(ctx, "LOCK TABLE events.outbox_subscriber IN SHARE MODE;"+eventsdb.ForgetSubscriptions+";"+eventsdb.BeginSubscriptions)
}
