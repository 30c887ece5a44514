package dispatch_test

import (
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

func TestDefaultRetryIsTheLadderOfTheSpecification(t *testing.T) {
	t.Parallel()
	steps := []time.Duration{
		time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour,
		3 * time.Hour, 6 * time.Hour, 12 * time.Hour, 24 * time.Hour, 24 * time.Hour,
	}
	for i, step := range steps {
		d, ok := dispatch.DefaultRetry().Delay(i + 1)
		if !ok || d < step || d > step+step/10 {
			t.Errorf("attempt %d: %s %v, want %s plus at most a tenth", i+1, d, ok, step)
		}
	}
}

func TestThePolicyDecides(t *testing.T) {
	t.Parallel()

	outcome := func(t *testing.T, p dispatch.RetryPolicy, log *logBuffer) dispatch.Outcome {
		t.Helper()
		d := newDispatcher(t, dispatch.Config{Retry: p, Log: log.logger()})
		subscribe(t, d, "a", failWith(errBoom))
		return d.Dispatch(t.Context(), 0, attempt(4+1))
	}

	t.Run("it is asked with the number of the failed attempt", func(t *testing.T) {
		t.Parallel()
		out := outcome(t, policyFunc(func(attempt int) (time.Duration, bool) { return time.Duration(attempt) * time.Hour, true }), &logBuffer{})
		wantEqual(t, "outcome", out.Kind, dispatch.Retry)
		wantEqual(t, "delay", out.Delay, 5*time.Hour)
	})

	t.Run("when it gives up the event is dead", func(t *testing.T) {
		t.Parallel()
		out := outcome(t, dispatch.Ladder(), &logBuffer{})
		wantEqual(t, "outcome", out.Kind, dispatch.Dead)
	})

	t.Run("its delays are kept between nothing and ten years", func(t *testing.T) {
		t.Parallel()
		for _, tc := range []struct{ says, want time.Duration }{{-1, 0}, {1<<63 - 1, 10 * 365 * 24 * time.Hour}} {
			out := outcome(t, policyFunc(func(int) (time.Duration, bool) { return tc.says, true }), &logBuffer{})
			wantEqual(t, "outcome", out.Kind, dispatch.Retry)
			wantEqual(t, "delay", out.Delay, tc.want)
		}
	})

	t.Run("when it panics the default ladder stands in", func(t *testing.T) {
		t.Parallel()
		logs := &logBuffer{}
		out := outcome(t, dispatch.BackOff(func() backoff.BackOff { return nil }), logs)
		if out.Kind != dispatch.Retry || out.Delay < 3*time.Hour || out.Delay > 3*time.Hour+18*time.Minute {
			t.Fatalf("outcome = %+v, want a retry after the fifth default step: 3 h plus jitter", out)
		}
		if len(logs.lines(t, "retry_policy_panicked")) != 1 {
			t.Errorf("log = %s, want one retry_policy_panicked", logs)
		}
	})
}

func TestLadder(t *testing.T) {
	t.Parallel()

	t.Run("every delay is its step plus at most a tenth, and the last step repeats", rapid.MakeCheck(func(t *rapid.T) {
		steps := rapid.SliceOfN(rapid.Int64Range(-10, int64(9*365*24*time.Hour)), 1, 12).Draw(t, "steps")
		ladder := make([]time.Duration, len(steps))
		for i, s := range steps {
			ladder[i] = time.Duration(s)
		}
		attempt := rapid.IntRange(1, 20).Draw(t, "attempt")
		step := max(ladder[min(attempt, len(ladder))-1], 0)
		if d, ok := dispatch.Ladder(ladder...).Delay(attempt); !ok || d < step || d > step+step/10 {
			t.Fatalf("Delay = %s, %t, want %s plus at most a tenth", d, ok, step)
		}
	}))

	t.Run("the largest step does not overflow", func(t *testing.T) {
		t.Parallel()
		if d, ok := dispatch.Ladder(1<<63 - 1).Delay(1); !ok || d < 10*365*24*time.Hour {
			t.Fatalf("Delay = %s, %t, want at least ten years", d, ok)
		}
	})
}
