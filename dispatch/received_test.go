package dispatch_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// broker is a fake sink that fails events of version 2.
type broker struct{ got []int64 }

func (b *broker) Subscriber() string { return "broker" }

func (b *broker) Handle(ctx context.Context, e *event.Event) error {
	return b.HandleBatch(ctx, []*event.Event{e})
}

func (b *broker) HandleBatch(_ context.Context, events []*event.Event) error {
	var failed dispatch.BatchError
	for i, e := range events {
		b.got = append(b.got, e.ID)
		if e.Version == 2 {
			failed.Fail(i, errBoom)
		} else {
			failed.Fail(i, nil)
		}
	}
	return failed.Err()
}

func TestReceivedEventsAreNotSentOn(t *testing.T) {
	t.Parallel()
	var (
		a        = uuid.New()
		b        = uuid.New()
		received = event.Metadata{Source: "/outbox/orders"}
		events   = []*event.Event{
			{ID: 1, Type: "T", AggregateID: a, Metadata: received},
			{ID: 2, Type: "T", AggregateID: a},
			{ID: 3, Type: "T", AggregateID: b, Metadata: received},
			{ID: 4, Type: "T", AggregateID: a, Version: 2},
			{ID: 5, Type: "T", AggregateID: a, Metadata: received},
			{ID: 6, Type: "T", AggregateID: b},
		}
	)
	for name, tt := range map[string]struct {
		eventType string
		options   []dispatch.SubscribeOption
		handler   func(*broker) dispatch.Handler
		own       bool // the subscriber gets only locally published events
		also      bool // another subscriber handles the received events
		dead      bool // the received events become dead letters
	}{
		"by a sink for every type":            {eventType: dispatch.AnyType, own: true, also: true},
		"and are dead letters without others": {eventType: dispatch.AnyType, own: true, dead: true},
		"but by one that names the type":      {eventType: "T"},
		"but by one that asks for them":       {eventType: dispatch.AnyType, options: []dispatch.SubscribeOption{dispatch.WithReceived(true)}},
		"nor given to a handler that says so": {eventType: "T", options: []dispatch.SubscribeOption{dispatch.WithReceived(false)}, own: true},
		"but a service handles them": {eventType: dispatch.AnyType, handler: func(b *broker) dispatch.Handler {
			return dispatch.HandlerFunc(b.Handle)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log logBuffer
			sink := &broker{}
			d := newDispatcher(t, dispatch.Config{Log: log.logger()})
			var h dispatch.Handler = sink
			if tt.handler != nil {
				h = tt.handler(sink)
			}
			if err := d.Subscribe(tt.eventType, "a", h, tt.options...); err != nil {
				t.Fatal(err)
			}
			if tt.also {
				subscribed := d.Subscribe("T", "handler", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return nil }))
				if subscribed != nil {
					t.Fatal(subscribed)
				}
			}
			passedBy := dispatch.Delivered
			if tt.dead {
				passedBy = dispatch.Dead
			}
			for i, e := range events {
				got := d.Dispatch(t.Context(), 0, e)
				kind := dispatch.Delivered
				passed := tt.own && e.Metadata.Source != ""
				switch {
				case passed:
					kind = passedBy
				case e.Version == 2:
					kind = dispatch.Retry
				}
				what := fmt.Sprintf("event %d alone: ", i+1)
				wantEqual(t, what+"outcome", got.Kind, kind)
				wantEqual(t, what+"skipped", got.Passed, passed)
				wantEqual(t, what+"has an error", got.Error != "", kind != dispatch.Delivered)
			}
			want := []int64{1, 2, 3, 4, 5, 6}
			if tt.own {
				want = []int64{2, 4, 6}
			}
			if !slices.Equal(sink.got, want) {
				t.Errorf("the sink got %v, want %v", sink.got, want)
			}
			wantEqual(t, "skipping is logged once", log.levels(t, "received_events_are_not_sent_on") == "info", tt.own)
			wantEqual(t, "types that get received events", d.Received()[0], map[string]bool{tt.eventType: !tt.own})
			if tt.handler != nil {
				return // this handler does not support batches
			}
			sink.got = nil
			var outcomes []dispatch.Outcome
			deliverAndReport(t.Context(), d, events, func(o []dispatch.Outcome) { outcomes = o })
			// Event 5 is not attempted, because event 4 of the same aggregate has failed.
			kinds := fmt.Sprintf("%[1]s delivered %[1]s retry untouched delivered", passedBy)
			wantEqual(t, "outcomes in a batch", kindsOf(outcomes), kinds)
			if !slices.Equal(sink.got, want) {
				t.Errorf("in a batch the sink got %v, want %v", sink.got, want)
			}
		})
	}
}

// A message that the inbox has rejected never matches AnyType. It becomes a dead letter unless a
// subscriber names its type.
func TestRefusedMessages(t *testing.T) {
	t.Parallel()
	e := &event.Event{Type: event.RefusedType, Data: []byte(`{"reason": "no id"}`), Metadata: event.Metadata{Source: "inbox"}}
	for _, named := range []bool{false, true} {
		for _, received := range []bool{false, true} {
			d, err := dispatch.New(dispatch.Config{})
			if err != nil {
				t.Fatal(err)
			}
			var all, repair broker
			if err := d.Subscribe(dispatch.AnyType, "all", &all, dispatch.WithReceived(received)); err != nil {
				t.Fatal(err)
			}
			want := dispatch.Outcome{Kind: dispatch.Dead, Error: "the inbox has refused a message: no id"}
			if named {
				if err := d.Subscribe(event.RefusedType, "repair", &repair); err != nil {
					t.Fatal(err)
				}
				want = d.Dispatch(t.Context(), 1, e)
				if want.Kind != dispatch.Delivered || len(repair.got) != 1 {
					t.Errorf("the subscriber of the type got %v: %+v", repair.got, want)
				}
			}
			outcomes := []dispatch.Outcome{d.Dispatch(t.Context(), 0, e)}
			deliverAndReport(t.Context(), d, []*event.Event{e}, func(o []dispatch.Outcome) { outcomes = append(outcomes, o...) })
			for _, got := range outcomes {
				if got.Kind != want.Kind || got.Error != want.Error || len(all.got) > 0 {
					t.Errorf("named %t, received %t: %+v, and the subscriber got %v", named, received, got, all.got)
				}
			}
		}
	}
}

func TestReceivedEventThatOnlyASinkMatches(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		elsewhere string // the type that another group handles
		options   []dispatch.SubscribeOption
		kind      dispatch.Kind
		reports   int
	}{
		{"is a dead letter, and observers learn of it", "Other", nil, dispatch.Dead, 1},
		{"is passed if another group handles it", eventType, nil, dispatch.Delivered, 0},
		{"is passed if the sink declines it", "Other", []dispatch.SubscribeOption{dispatch.WithReceived(false)}, dispatch.Delivered, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d, seen := newObserved(t, dispatch.Config{HandledElsewhere: func(name string) bool { return name == tc.elsewhere }})
			must(t, d.Subscribe(dispatch.AnyType, "sink", new(broker), tc.options...))
			e := newEvent()
			e.Metadata.Source = "/elsewhere"
			wantEqual(t, "outcome", d.Dispatch(t.Context(), 0, e).Kind, tc.kind)
			wantEqual(t, "reported calls", len(seen.calls), tc.reports)
			wantEqual(t, "reported failures", len(seen.failures), tc.reports)
		})
	}
}

func TestRetryOfASkippedEventStaysDead(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		eventType string
		elsewhere bool // another group handles the type
		beside    bool // a subscriber in the sink's group does
		options   []dispatch.SubscribeOption
	}{
		{name: "nobody has the type", eventType: eventType},
		{name: "another group has the type", eventType: eventType, elsewhere: true},
		{name: "the sink's group has the type", eventType: eventType, beside: true},
		{name: "the sink declines it", eventType: eventType, options: []dispatch.SubscribeOption{dispatch.WithReceived(false)}},
		{name: "another group has refused messages", eventType: event.RefusedType, elsewhere: true},
		{name: "the sink's group has refused messages", eventType: event.RefusedType, beside: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d, _ := newObserved(t, dispatch.Config{HandledElsewhere: func(string) bool { return tc.elsewhere }})
			must(t, d.Subscribe(dispatch.AnyType, "sink", new(broker), tc.options...))
			if tc.beside {
				must(t, d.Subscribe(tc.eventType, "app", new(broker), dispatch.WithReceived(true)))
			}
			e := newEvent()
			e.Type = tc.eventType
			e.Metadata.Source = "/elsewhere"
			e.Attempt = 11

			outcomes := []dispatch.Outcome{d.Dispatch(t.Context(), 0, e)}
			deliverAndReport(t.Context(), d, []*event.Event{e}, func(o []dispatch.Outcome) { outcomes = append(outcomes, o...) })
			for _, got := range outcomes {
				wantEqual(t, "outcome", got.Kind, dispatch.Dead)
				wantEqual(t, "advice in "+got.Error, strings.Contains(got.Error, "then discard"), true)
			}
		})
	}
}
