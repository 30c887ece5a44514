package settle

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestWantedTypesExpireUnderSteadyTraffic(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	batch := []queue.Outcome{{Row: &queue.Row{EventType: "Placed", Unclaimed: true}}}
	var cache wantedElsewhere
	await := func(want bool) {
		pgtest.Eventually(t, func() error {
			wanted, err := cache.lookup(t.Context(), eventsdb.New(db.Pool), []string{"own"}, batch)
			if err != nil || wanted["Placed"] != want {
				return fmt.Errorf("wanted: %v, error: %v", wanted, err)
			}
			return nil
		})
	}
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('other')")
	await(true)
	db.Exec(t, "DELETE FROM events.outbox_subscriber")
	await(false)
}
