package migrations

import (
	"context"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/schema"
)

// breaksHistory reports whether the history of subscriptions can give wrong answers after a damage:
// it has missed changes, or a table is lost that its answers rest on.
func breaksHistory(d schema.Difference) bool {
	switch d.Want.Kind {
	case schema.KindTrigger:
		return strings.Contains(d.Want.Definition, "outbox_track_subscriptions()")
	case schema.KindTable:
		return slices.Contains([]string{"outbox_subscription", "outbox_owed", "outbox_mark", "outbox_action"}, d.Want.Name)
	}
	return false
}

// restartHistory begins the history of subscriptions anew. Earlier deliveries become unknown.
func (r *repairer) restartHistory(ctx context.Context) error {
	return r.run(ctx, "LOCK TABLE events.outbox_subscriber IN SHARE MODE;"+eventsdb.ForgetSubscriptions+";"+eventsdb.BeginSubscriptions)
}
