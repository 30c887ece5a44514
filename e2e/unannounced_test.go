package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
)

// notices makes a change whose notification is lost. The worker must react before it begins its
// third read of the states: the first shows the change, and can ask for a second one at once.
func (h *hosted) notices(what string, change func(), reacted func() bool) {
	h.t.Helper()
	h.awaitStates(2)
	h.meter.Reset()
	change()
	h.awaitStates(3)
	if !reacted() {
		h.t.Fatalf("the worker has not noticed %s:\n%s", what, h.meter.Read())
	}
}

// awaitStates waits until the worker has begun n more reads of the states.
func (h *hosted) awaitStates(n int) {
	want := h.meter.Read().Statements["ReaderStates"].Runs + n
	pgtest.Eventually(h.t, func() error {
		if h.meter.Read().Statements["ReaderStates"].Runs < want {
			return errors.New("the worker has stopped polling")
		}
		return nil
	})
}

func (h *hosted) ran(anyOf ...string) func() bool {
	hasRun := func(statement string) bool { return h.meter.Read().Statements[statement].Runs > 0 }
	return func() bool { return slices.ContainsFunc(anyOf, hasRun) }
}

func (h *hosted) logged(line string) func() bool {
	return func() bool { return strings.Contains(h.workers[0].log.String(), line) }
}

// An idle worker receives only what has changed. Each kind of change must be part of that.
func TestChangesWithoutNotifications(t *testing.T) {
	tier.In(t, tier.Slow)
	withoutPooler(t, ownPooler)
	t.Parallel()
	for name, deploy := range map[string]func(*hosted){
		"two addresses": withTwoAddresses,
		"pooled":        withOnlyAPooler,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHosted(t)
			deploy(h)
			testChangesWithoutNotifications(t, h)
		})
	}

	t.Run("a killed peer", func(t *testing.T) {
		t.Parallel()
		h := newHosted(t)
		h.start()
		network := h.db.Proxy(t)
		h.cfg.DatabaseURL = h.db.Through(t, network)
		h.start()
		waitPartitions(t, h.workers, "[32 32]")
		h.meter.DropNotifications.Store(true)
		h.notices("that its peer is gone", network.Cut, h.ran("Members"))
		waitPartitions(t, h.workers[:1], "[64]")
	})
}

func testChangesWithoutNotifications(t *testing.T, h *hosted) {
	var fetched atomic.Int64
	h.cfg.Observer.Fetched = func(rows int, _ time.Duration) { fetched.Add(int64(rows)) }
	events := make(chan *outbox.Event, 100)
	var fails atomic.Bool
	h.handle = func(_ context.Context, e *outbox.Event) (err error) {
		if fails.Load() {
			err = errors.New("no such account")
		}
		events <- e
		return err
	}
	h.start()
	h.meter.DropNotifications.Store(true)
	exec := func(sql string) func() { return func() { h.db.Exec(t, sql) } }
	publish := func() { h.publish(1, 1, 1) }

	h.notices("an event", publish, func() bool { return fetched.Load() > 0 })
	receive(t, events)
	eventually(t, h.db.Pool, 1, "published_at IS NOT NULL")

	h.notices("a replay", h.replay, h.ran("ExpandOnward"))
	receive(t, events)

	fails.Store(true)
	publish()
	receive(t, events)
	awaitRows(t, h.db.Pool, "events.outbox_failures", 1, "true")
	fails.Store(false)
	h.notices("a due retry", exec(makeRetriesDue), h.ran("ReloadLanes"))
	receive(t, events)

	h.notices("a pause", func() {
		_, err := actions.Pause(t.Context(), h.db.Pool, h.stored(0), actions.Order{})
		expect.NoError(t, err)
	}, h.logged("subscriber_paused"))

	before := fetched.Load()
	h.notices("an event during the pause", publish, func() bool { return fetched.Load() > before })
	h.notices("an erasure", func() {
		_, err := admin.Erase(t.Context(), h.db.Pool, "order/0", admin.EraseOptions{})
		expect.NoError(t, err)
	}, h.ran("ReloadLanes"))

	h.notices("a resumption", func() {
		err := actions.Resume(t.Context(), h.db.Pool, h.stored(0), actions.Order{})
		expect.NoError(t, err)
	}, h.logged("subscriber_resumed"))

	h.notices("a reset", exec(`TRUNCATE events.outbox RESTART IDENTITY CASCADE;
		UPDATE events.outbox_meta SET namespace = gen_random_uuid()`), h.ran("OutboxIdentity"))
	id := publish1(t, h.db.Pool, newMessage("Type0"))
	expect.Equal(t, "the next event", receive(t, events).ID, id)
}
