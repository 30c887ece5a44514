package brokertest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// These functions use sinks and sources without a worker or a database.

func newEvent(aggregateType string) *event.Event {
	return &event.Event{PublicID: uuid.New(), AggregateType: aggregateType, AggregateID: uuid.New(), Type: "Changed", OccurredAt: time.Now(), Data: []byte("{}")}
}

// numbered returns events for [checkArrived], of some aggregates of each type.
func numbered(n, aggregates int, types ...string) (events []*event.Event) {
	for i := range n {
		e := newEvent(types[i%len(types)])
		e.ID = int64(i + 1)
		e.Data = fmt.Appendf(nil, `{"n": %d}`, i+1)
		e.AggregateID = uuid.NewSHA1(uuid.Nil, fmt.Append(nil, e.AggregateType, i/len(types)%aggregates))
		events = append(events, e)
	}
	return events
}

// sendAll sends the events, as one batch if the sink supports it, and returns each event's error.
func sendAll(t *testing.T, s sink.Sink, events ...*event.Event) []error {
	t.Helper()
	errs := make([]error, len(events))
	batches, ok := s.(dispatch.BatchHandler)
	if !ok {
		for i, e := range events {
			errs[i] = s.Handle(t.Context(), e)
		}
		return errs
	}
	err := batches.HandleBatch(t.Context(), events)
	failed, ok := errors.AsType[*dispatch.BatchError](err)
	for i := range errs {
		errs[i] = err
		if ok {
			errs[i] = failed.Of(i)
		}
	}
	return errs
}

// sendUntilTaken resends the events until the broker has accepted all of them.
func sendUntilTaken(t *testing.T, s sink.Sink, events ...*event.Event) {
	t.Helper()
	pgtest.Eventually(t, func() error { return cmp.Or(sendAll(t, s, events...)...) })
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line with %q", err, text)
	}
}

// wantWaiting expects an error that makes the events in scope wait, without using attempts.
func wantWaiting(t *testing.T, err error, scope dispatch.Scope, text string) {
	t.Helper()
	wantError(t, err, text)
	if got := dispatch.ScopeOf(err); got != scope {
		t.Errorf("%v has the scope %v, want %v", err, got, scope)
	}
}

// openWith returns the unchecked sink of an address, and its log.
func openWith(t *testing.T, address string, schemes ...sink.Scheme) (sink.Sink, *recordedLog) {
	t.Helper()
	logs := new(recordedLog)
	s, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes, Log: zerolog.New(logs)})
	must(t, err)
	t.Cleanup(s.(sink.Closer).Close)
	return s, logs
}

// receiver is a running source.
type receiver struct {
	log recordedLog
	end func()

	mu       sync.Mutex
	ids      map[string]bool
	arrived  []*cloudevent.Event // without repeats
	refusing bool                // the store fails
}

func receive(t *testing.T, address string) *receiver {
	t.Helper()
	return receiveWith(t, address, schemes...)
}

func receiveWith(t *testing.T, address string, schemes ...sink.Scheme) *receiver {
	t.Helper()
	r := &receiver{ids: make(map[string]bool)}
	source, err := sink.ParseSource(withGroup(address), sink.SourceOptions{Log: zerolog.New(&r.log), Schemes: schemes})
	must(t, err)
	ctx, stop := contextOf(t)
	ended := make(chan error, 1)
	go func() {
		ended <- source.Run(ctx, func(_ context.Context, events []*cloudevent.Event) error {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.refusing {
				return errors.New("the database is down")
			}
			for _, e := range events {
				if !r.ids[e.ID] {
					r.arrived = append(r.arrived, e)
				}
				r.ids[e.ID] = true
			}
			return nil
		})
	}()
	r.end = sync.OnceFunc(func() {
		stop()
		must(t, <-ended)
	})
	t.Cleanup(r.end)
	return r
}

// await waits until exactly want events have arrived.
func (r *receiver) await(t *testing.T, want int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.ids) != want {
			return fmt.Errorf("%d events have arrived, want %d: %v", len(r.ids), want, r.log.warnings(time.Time{}))
		}
		return nil
	})
}

// refuse makes the store fail from now on.
func (r *receiver) refuse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusing = true
}

// checkOrder checks that the [numbered] events of each aggregate have arrived in their order.
func (r *receiver) checkOrder(t *testing.T) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	last := make(map[string]int)
	for _, e := range r.arrived {
		var data struct{ N int }
		must(t, json.Unmarshal(e.Data, &data))
		if data.N <= last[e.Subject] {
			t.Fatalf("event %d of %s came after %d, want each once and in the order of sending", data.N, e.Subject, last[e.Subject])
		}
		last[e.Subject] = data.N
	}
}
