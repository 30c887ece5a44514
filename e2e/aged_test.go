package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/tempdb/aged"
)

var (
	agedEvents = flag.Int("aged.events", 20_000, "the smaller history of TestCostDoesNotGrowWithHistory")
	agedIdle   = flag.Duration("aged.idle", time.Minute, "how long its workers are idle")
)

// agedScenario is an operation whose cost must not grow with the outbox's history.
type agedScenario struct {
	name   string
	starts int64 // how often it starts the groups of the fixture
	run    func(*oldOutbox)
}

// agedScenarios run in this order on one database. Each includes the start of its workers.
var agedScenarios = []agedScenario{
	{"idle", 1, func(o *oldOutbox) {
		o.startAll()
		time.Sleep(*agedIdle) // Idling is the scenario being measured.
	}},
	{"start", 1, func(o *oldOutbox) {
		id := o.publish(aged.Placed)
		o.startAll()
		o.awaitAll(id)
	}},
	{"one event", 1, func(o *oldOutbox) {
		o.startAll()
		o.awaitAll(o.publish(aged.Placed))
	}},
	{"takeover", 1, func(o *oldOutbox) {
		first := o.start("billing", aged.Subscribers)
		o.start("billing", aged.Subscribers)
		o.must(first.stop())
		for range 10 {
			o.await(agedDelivery{"billing", "invoices", o.publish(aged.Placed)}, 1)
		}
	}},
	{"once", 1, (*oldOutbox).drainAll},
	{"retry", 1, func(o *oldOutbox) {
		o.startAll()
		operator := o.connect()
		var id int64
		o.must(operator.QueryRow(o.t.Context(), `SELECT min(outbox_id) FROM events.outbox_owed
			WHERE subscriber = 'search/index' AND next_retry_at = 'infinity'`).Scan(&id))
		_, err := actions.Retry(o.t.Context(), operator, []admin.Part{{Event: id, Subscriber: "search/index"}}, actions.Order{})
		o.must(err)
		o.await(agedDelivery{"search", "index", id}, 1)
	}},
	{"replay", 2, func(o *oldOutbox) {
		id := o.publish(aged.Placed)
		o.drainAll()
		o.startAll()
		_, err := actions.Replay(o.t.Context(), o.connect(), "billing/ledger", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
		o.must(err)
		o.await(agedDelivery{"billing", "ledger", id}, 2)
	}},
	{"status", 0, func(o *oldOutbox) {
		overview, err := status.Look(o.t.Context(), o.connect())
		o.must(err)
		if overview.Pending != 0 || overview.Dead == 0 {
			o.t.Errorf("status counts %d pending events and %d dead letters", overview.Pending, overview.Dead)
		}
	}},
	{"a wider type", 1, func(o *oldOutbox) { retype(o, "order.*", aged.Paid) }},
	{"a dropped type", 1, func(o *oldOutbox) { retype(o, aged.Paid, aged.Paid) }},
	{"a new group", 0, func(o *oldOutbox) {
		o.start("reports", []aged.Subscriber{{Group: "reports", Name: "daily", Type: aged.Placed}})
		o.await(agedDelivery{"reports", "daily", o.publish(aged.Placed)}, 1)
	}},
	{"a subscriber that a deploy adds", 1, func(o *oldOutbox) {
		old := o.start("billing", aged.Subscribers)
		o.start("billing", append(slices.Clone(aged.Subscribers), aged.Subscriber{Group: "billing", Name: "dunning", Type: aged.Placed}))
		id := o.publish(aged.Placed)
		o.await(agedDelivery{"billing", "invoices", id}, 1)
		o.must(old.stop())
		o.await(agedDelivery{"billing", "dunning", id}, 1)
	}},
}

// retype starts the group "search" with a different event type for its subscriber "trends", which
// must then receive an event.
func retype(o *oldOutbox, subscription, eventType string) {
	subscribers := slices.Clone(aged.Subscribers)
	subscribers[slices.IndexFunc(subscribers, func(s aged.Subscriber) bool { return s.Name == "trends" })].Type = subscription
	o.start("search", subscribers)
	o.await(agedDelivery{"search", "trends", o.publish(eventType)}, 1)
}

// TestCostDoesNotGrowWithHistory runs the same scenarios on two old outboxes, of which one has ten
// times the history. It compares the statements, the rows read and the buffers.
func TestCostDoesNotGrowWithHistory(t *testing.T) {
	tier.In(t, tier.Slow)
	withoutPooler(t, "sessions report their counters when they end")
	t.Parallel()
	var costs [2][]cost
	var deadLetters [2]int64
	var sizes sync.WaitGroup
	for i, events := range []int{*agedEvents, 10 * *agedEvents} {
		sizes.Go(func() {
			t.Run(fmt.Sprint(events, " events"), func(t *testing.T) {
				o := newOldOutbox(t, events)
				o.measure(func(o *oldOutbox) { // the first start after an upgrade reads the history once
					o.drainAll()
					o.must(o.connect().QueryRow(t.Context(), "SELECT count(*) FROM events.outbox_owed").Scan(&deadLetters[i]))
				})
				for _, s := range agedScenarios {
					costs[i] = append(costs[i], o.measure(s.run))
				}
			})
		})
	}
	sizes.Wait()
	for i, s := range agedScenarios[:min(len(costs[0]), len(costs[1]))] {
		small := costs[0][i]
		large := costs[1][i]
		allowed := allowance(small, large, costs[0][0])
		allowed.rows += s.starts * startRows
		allowed.buffers += s.starts * startBuffers
		if readsDeadLetters(s.name) {
			allowed.rows += 4 * (deadLetters[1] - deadLetters[0])
			allowed.buffers += 5 * (deadLetters[1] - deadLetters[0])
		}
		check := func(unit string, small, large, allowed int64) {
			t.Logf("%s: %s %d → %d (at most %d)", s.name, unit, small, large, allowed)
			if large > allowed {
				t.Errorf("%s: %d %s, want at most %d: a tenth of the history took %d", s.name, large, unit, allowed, small)
			}
		}
		check("statements", small.statements, large.statements, allowed.statements)
		check("rows", small.rows, large.rows, allowed.rows)
		check("buffers", small.buffers, large.buffers, allowed.buffers)
	}
}

// A start scans one slice of the history for each subscriber. A slice costs many rows among recent
// events, and many buffers where the archive has left holes. These are the upper bounds for all
// groups together.
const (
	startRows    = 40_000
	startBuffers = 4000
)

// readsDeadLetters reports whether a scenario has to read dead letters. Status counts them up to a
// limit, and a newly subscribed type claims those that belong to no subscriber.
func readsDeadLetters(scenario string) bool {
	return slices.Contains([]string{"status", "a wider type", "a dropped type", "a new group", "a subscriber that a deploy adds"}, scenario)
}

// allowance returns the maximum cost of a scenario on the larger history, where indexes are deeper.
// Timers keep firing during a scenario, so if it took longer on a busy machine, the idle cost of
// the extra time is added.
func allowance(small, large, idle cost) cost {
	longer := (max(0, large.took-small.took) + 2*time.Second).Seconds() / idle.took.Seconds()
	allow := func(small, idle int64) int64 { return small*5/4 + int64(longer*float64(idle)) }
	return cost{statements: allow(small.statements, idle.statements), rows: allow(small.rows, idle.rows), buffers: allow(small.buffers, idle.buffers)}
}
