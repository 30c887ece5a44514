package roster

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestDeliveriesOfSchema10(t *testing.T) {
	t.Parallel()
	const release = "ledger=Paid mail=Paid"
	const unconverted = "ledger: 1 2 3=row-failure; mail: 1 2 3=row-failure"
	const converted = "ledger: 1 2; mail: 1 2 3=retry"
	// Only event 3, which is on the second page of two, has failed for one of its subscribers.
	failInPart := func(f *fixture) {
		f.publish("Paid Paid Paid")
		f.failRow(retry, 3)
		f.exec("INSERT INTO events.outbox_delivery SELECT id, 'ledger' FROM events.outbox")
	}
	playStories(t, []story{
		{"an event that has failed in part is published, and owed to the subscriber that lacks it", unnamed, func(f *fixture) {
			f.deploy(release)
			failInPart(f)
			var calls [][]int64
			worker := f.worker(release, pagesOfTwo)
			worker.OnPublished = func(_ context.Context, _ pgx.Tx, ids []int64) error {
				calls = append(calls, ids)
				return nil
			}
			f.takeOver(worker)
			f.wantUndelivered(converted)
			f.wantLogs("deliveries_converted events:1")
			if want := [][]int64{{3}}; !slices.EqualFunc(calls, want, slices.Equal) {
				f.Errorf("calls of OnPublished = %v, want %v", calls, want)
			}
		}},
		{"a failure is logged, and the next takeover converts the event", unnamed, func(f *fixture) {
			f.deploy(release)
			failInPart(f)
			for _, failing := range []string{"DeliveryTable", "NextDeliveries", "ConvertDeliveries", "commit"} {
				f.wire.fails = func(statement string) bool { return statement == failing }
				f.deploy(release)
				f.wantLogs("deliveries_not_converted " + injected)
			}
			f.wire.fails = nil
			f.deploy(release, func(r *Registrar) {
				r.OnPublished = func(context.Context, pgx.Tx, []int64) error { return errors.New("refused") }
			})
			f.wantLogs("deliveries_not_converted error:refused")
			f.wantUndelivered(unconverted)
			f.deploy(release)
			f.wantUndelivered(converted)
		}},
		{"a role that cannot read the deliveries learns the grant, which a named group does not need", unnamed, func(f *fixture) {
			f.deploy(release)
			failInPart(f)
			f.revoke("SELECT ON events.outbox_delivery")
			f.deploy(release)
			f.wantLogs("deliveries_not_converted GRANT SELECT ON events.outbox_delivery")
			f.deployIn(named, "audit=Login")
			f.wantLogs()
		}},
	})
}
