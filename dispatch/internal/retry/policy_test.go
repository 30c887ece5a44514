package retry_test

import (
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch/internal/retry"
)

func TestBackOff(t *testing.T) {
	t.Parallel()

	exponential := func() backoff.BackOff {
		return backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(time.Second), backoff.WithMultiplier(2), backoff.WithRandomizationFactor(0),
			backoff.WithMaxInterval(10*time.Second), backoff.WithMaxElapsedTime(0))
	}
	for _, tc := range []struct {
		name    string
		make    func() backoff.BackOff
		attempt int
		want    time.Duration
		ok      bool
	}{
		{"the first failure takes the first delay", exponential, 1, time.Second, true},
		{"the third failure takes the third", exponential, 3, 4 * time.Second, true},
		{"the same attempt gives the same again", exponential, 3, 4 * time.Second, true},
		{"the interval is capped", exponential, 9, 10 * time.Second, true},
		{"an absurd attempt ends too", exponential, 1 << 40, 10 * time.Second, true},
		{"an attempt below one counts as the first", exponential, 0, time.Second, true},
		{"a delay of zero retries at once", func() backoff.BackOff { return &backoff.ZeroBackOff{} }, 1, 0, true},
		{"Stop ends the retries", func() backoff.BackOff { return &backoff.StopBackOff{} }, 1, 0, false},
		{"a limited policy retries as often as it says", limited(3), 3, time.Second, true},
		{"and then no more", limited(3), 4, 0, false},
		{"any negative delay ends the retries", func() backoff.BackOff { return backoff.NewConstantBackOff(-time.Hour) }, 1, 0, false},
		{"a struct literal that nobody reset works", func() backoff.BackOff {
			return &backoff.ExponentialBackOff{
				InitialInterval: time.Second, Multiplier: 2, MaxInterval: time.Hour,
				Clock: backoff.SystemClock, Stop: backoff.Stop,
			}
		}, 2, 2 * time.Second, true},
		{"the library's MaxElapsedTime ends the retries at a longer delay", func() backoff.BackOff {
			return backoff.NewExponentialBackOff(backoff.WithInitialInterval(16*time.Minute), backoff.WithRandomizationFactor(0))
		}, 1, 0, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d, ok := retry.BackOff{New: tc.make}.Delay(tc.attempt)
			if d != tc.want || ok != tc.ok {
				t.Fatalf("Delay = %s, %t, want %s, %t", d, ok, tc.want, tc.ok)
			}
		})
	}
}

func limited(retries uint64) func() backoff.BackOff {
	return func() backoff.BackOff {
		return backoff.WithMaxRetries(backoff.NewConstantBackOff(time.Second), retries)
	}
}
