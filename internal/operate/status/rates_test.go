package status

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/inspect"
)

func TestRetryTimeLeft(t *testing.T) {
	t.Parallel()
	ladder := append([]time.Duration{time.Second, time.Minute}, slices.Repeat([]time.Duration{time.Hour}, 500)...)
	for _, limit := range []int{1, 2, 3, 10, 100, 101, 102, 500} {
		s := inspect.RetrySchedule{Attempts: limit, Delays: ladder[:min(limit-1, 100)]}
		for failed := range limit + 2 {
			var want time.Duration
			for attempt := failed + 1; attempt < limit; attempt++ {
				want += ladder[attempt-1]
			}
			if got, ok := s.TimeLeft(failed); !ok || got != want {
				t.Errorf("after %d of %d attempts: %s, %t, want %s", failed, limit, got, ok, want)
			}
		}
	}
	for _, s := range []inspect.RetrySchedule{{}, {Attempts: math.MaxInt, Delays: ladder}} {
		if got, ok := s.TimeLeft(1); ok {
			t.Errorf("%d attempts: a forecast of %s", s.Attempts, got)
		}
	}
}

func TestForecastOfManyAttempts(t *testing.T) {
	t.Parallel()
	for name, policy := range map[string]policyFunc{
		"growing":    func(attempt int) (time.Duration, bool) { return time.Duration(attempt) * time.Minute, true },
		"jittered":   func(attempt int) (time.Duration, bool) { return time.Duration(1+attempt%2) * time.Hour, true },
		"ends early": func(attempt int) (time.Duration, bool) { return time.Hour, attempt < 300 },
	} {
		var want time.Duration
		for attempt := 2; attempt < 500; attempt++ {
			if delay, again := policy(attempt); again {
				want += delay
			}
		}
		d, err := dispatch.New(dispatch.Config{Retry: policy, MaxAttempts: 500})
		if err == nil {
			err = d.Subscribe("Paid", "a", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return nil }))
		}
		if err != nil {
			t.Fatal(err)
		}
		s := inspect.RetrySchedule(d.Schedules()["a"])
		if got, ok := s.TimeLeft(1); !ok || got.Round(time.Second) != want || len(s.Delays) > 100 {
			t.Errorf("%s: %s, %t from %d delays, want %s", name, got, ok, len(s.Delays), want)
		}
	}
}

type policyFunc func(attempt int) (time.Duration, bool)

func (f policyFunc) Delay(attempt int) (time.Duration, bool) { return f(attempt) }
