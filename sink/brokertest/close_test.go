package brokertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
)

// closeDuringSilence closes a sink while it waits for the broker's response. The delivery must end
// because of Close, not because of a timeout. The closed sink must not reconnect.
func closeDuringSilence(t *testing.T, b *Broker, proxy *netcut.Proxy) {
	sameAggregate := func() []*event.Event {
		first := newEvent("customer")
		second := newEvent("customer")
		second.AggregateID = first.AggregateID
		return []*event.Event{first, second}
	}
	oneEvent := func() []*event.Event { return []*event.Event{newEvent("customer")} }

	for name, c := range map[string]struct {
		events    func() []*event.Event
		connected bool
	}{
		"one event":        {events: oneEvent, connected: true},
		"one aggregate":    {events: sameAggregate, connected: true},
		"while connecting": {events: oneEvent},
	} {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(proxy.Heal)
			withoutLeaks(t, func() {
				s := openUnchecked(t, b.Address)
				if c.connected {
					sendUntilTaken(t, s, c.events()...)
				}
				proxy.Blackhole()
				pending := make(chan error, 1)
				go func() { pending <- sendAll(t, s, c.events()...)[0] }()
				abandonDelivery(t, s)

				s.(sink.Closer).Close()
				wantClosed(t, resultOf(t, pending))

				proxy.Heal()
				wantClosed(t, s.Handle(t.Context(), newEvent("customer")))
			})
		})
	}
}

// stopSourceDuringSilence stops a source while it waits for the broker's response.
func stopSourceDuringSilence(t *testing.T, b *Broker, proxy *netcut.Proxy) {
	t.Cleanup(proxy.Heal)
	s := open(t, b.Address)
	sendUntilTaken(t, s, newEvent("customer")) // the goroutines of the sink must not get the label
	withoutLeaks(t, func() {
		address, _, _ := strings.Cut(b.Address, "?")
		r := receive(t, address+"?group=silence")
		pgtest.Eventually(t, func() error {
			r.mu.Lock()
			received := len(r.ids)
			r.mu.Unlock()
			if received > 0 {
				return nil
			}
			return cmp.Or(s.Handle(t.Context(), newEvent("customer")), errors.New("no event has arrived"))
		})
		proxy.Blackhole()
		r.end()
	})
}

// onBuffered is a hook that the Kafka client calls before it buffers a record.
type onBuffered func(*kgo.Record)

func (f onBuffered) OnProduceRecordBuffered(r *kgo.Record) { f(r) }

// The sink is closed while it builds the records of a batch.
func TestKafkaCloseBeforeSending(t *testing.T) {
	t.Parallel()
	b := startKafka(t)
	withoutLeaks(t, func() {
		for range 12 {
			var s sink.Sink
			closeAtLast := onBuffered(func(r *kgo.Record) {
				if string(r.Value) == `{"n": 4}` {
					s.(sink.Closer).Close()
				}
			})
			s, _ = openWith(t, b.Address, kafka.SchemeWith(kgo.WithHooks(closeAtLast)))
			events := numbered(4, 1, "order")
			sendUntilTaken(t, s, events[:2]...)

			pending := make(chan error, 1)
			go func() { pending <- sendAll(t, s, events[2:]...)[0] }()
			wantClosed(t, resultOf(t, pending))
		}
	})
}

// resultOf waits for the result of a delivery.
func resultOf(t *testing.T, pending <-chan error) error {
	t.Helper()
	select {
	case err := <-pending:
		return err
	case <-time.After(time.Minute):
		t.Fatalf("the delivery has not ended:\n%s", goroutinesOf(t))
		return nil
	}
}

// abandonDelivery delivers an event for a worker that has stopped. It returns when the sink has
// found the broker silent, and leaves that delivery behind.
func abandonDelivery(t *testing.T, s sink.Sink) {
	t.Helper()
	worker, stop := context.WithCancel(t.Context())
	stop()
	if err := s.Handle(handlerctx.WithShutdown(worker, worker), newEvent("customer")); err == nil {
		t.Fatal("Handle succeeded, want an error: a silent broker confirms nothing")
	}
}

func wantClosed(t *testing.T, err error) {
	t.Helper()
	if !regexp.MustCompile(`closed|canceled`).MatchString(fmt.Sprint(err)) {
		t.Errorf("the delivery ended with %v, want it closed or canceled by Close", err)
	}
	if err != nil && dispatch.ScopeOf(err) != dispatch.ScopeReceiver {
		t.Errorf("%v has the scope %v, want ScopeReceiver: the event must not lose an attempt", err, dispatch.ScopeOf(err))
	}
}

// withoutLeaks calls do, and waits until all goroutines that do started have exited, including
// those of client libraries. It finds them by an inherited pprof label, so unlike goleak it works
// in parallel tests.
func withoutLeaks(t *testing.T, do func()) {
	t.Helper()
	pprof.Do(t.Context(), pprof.Labels("test", t.Name()), func(context.Context) { do() })
	pgtest.Eventually(t, func() error {
		if stacks := goroutinesOf(t); stacks != "" {
			return fmt.Errorf("goroutines are left over:\n%s", stacks)
		}
		return nil
	})
}

// goroutinesOf returns the stacks of the goroutines that [withoutLeaks] has labelled for a test.
func goroutinesOf(t *testing.T) string {
	t.Helper()
	var profile strings.Builder
	must(t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
	label := fmt.Sprintf(`"test":%q`, t.Name())
	var stacks []string
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, label) {
			stacks = append(stacks, stack)
		}
	}
	return strings.Join(stacks, "\n\n")
}
