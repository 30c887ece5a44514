package dispatch_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestRetryOptionsBelongToTheSubscriber(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	h := dispatch.HandlerFunc(func(context.Context, *event.Event) error { return errors.New("no") })
	err := errors.Join(
		d.Subscribe("A", "own", h),
		d.Subscribe("B", "own", h, dispatch.WithMaxAttempts(500)),
		d.Subscribe("C", "own", h, dispatch.WithRetry(dispatch.Ladder(0))),
		d.Subscribe("*", "plain", h))
	if err != nil {
		t.Fatal(err)
	}
	for _, eventType := range []string{"A", "B", "C"} {
		for subscriber, limit := range []int{500, 10} {
			before := d.Dispatch(t.Context(), subscriber, &event.Event{Type: eventType, Attempt: limit - 1})
			last := d.Dispatch(t.Context(), subscriber, &event.Event{Type: eventType, Attempt: limit})
			if before.Kind != dispatch.Retry || (before.Delay == 0) != (subscriber == 0) || last.Kind != dispatch.Dead {
				t.Errorf("%s with a limit of %d: %+v, then %+v", eventType, limit, before, last)
			}
		}
	}
}

func TestRetryOptionsConflict(t *testing.T) {
	t.Parallel()
	constant := func(d time.Duration) dispatch.RetryPolicy {
		return dispatch.BackOff(func() backoff.BackOff { return backoff.NewConstantBackOff(d) })
	}
	shared := constant(time.Second)
	retry := dispatch.WithRetry
	limit := dispatch.WithMaxAttempts
	for i, tt := range []struct {
		first, second dispatch.SubscribeOption
		want          string
	}{
		{limit(3), limit(3), ""},
		{retry(dispatch.DefaultRetry()), retry(dispatch.DefaultRetry()), ""},
		{retry(shared), retry(shared), ""},
		{limit(3), limit(4), "already has WithMaxAttempts(3)"},
		{retry(dispatch.Ladder(1)), retry(dispatch.Ladder(2)), "a different WithRetry"},
		{retry(shared), retry(dispatch.Ladder(2)), "a different WithRetry"},
		{retry(shared), retry(constant(time.Hour)), "a different WithRetry"},
		{limit(3), limit(0), "must be positive, not 0"},
		{limit(3), retry(nil), "retry policy is nil"},
		{limit(3), retry(dispatch.BackOff(nil)), "retry policy is nil"},
	} {
		d := newDispatcher(t, dispatch.Config{})
		h := dispatch.HandlerFunc(succeed)
		subscribe(t, d, "mail", h, tt.first)
		err := d.Subscribe("Other", "mail", h, tt.second)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("case %d: %v, want %q", i, err, tt.want)
		}
	}
}

func TestSchedulesFollowEachSubscribersOptions(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{Retry: oneMinute(), MaxAttempts: 3})
	subscribe(t, d, "plain", succeed)
	subscribe(t, d, "brief", succeed, dispatch.WithMaxAttempts(2))
	subscribe(t, d, "quick", succeed, dispatch.WithRetry(dispatch.Ladder(0)))
	wantEqual(t, "schedules", d.Schedules(), map[string]dispatch.Schedule{
		"plain": {Attempts: 3, Delays: []time.Duration{time.Minute, time.Minute}},
		"brief": {Attempts: 2, Delays: []time.Duration{time.Minute}},
		"quick": {Attempts: 3, Delays: []time.Duration{0, 0}},
	})
}
