package sampler

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/admin"
)

func TestSampler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var owner atomic.Bool
		var samples, failures atomic.Int64
		// The database does not respond.
		count := func(ctx context.Context) (admin.Backlog, error) {
			<-ctx.Done()
			return admin.Backlog{}, context.Cause(ctx)
		}
		sampled := func(_ admin.Backlog, err error) {
			samples.Add(1)
			if err != nil && !errors.Is(err, context.Canceled) {
				failures.Add(1)
			}
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			Run(ctx, time.Minute, owner.Load, count, sampled)
		}()
		// Offset by half a tick, so that the checks below never coincide with the sampler's ticks.
		time.Sleep(2*sampleTimeout + leaderCheckInterval/2)
		for minute, want := range []int64{0, 1, 2, 2} {
			owner.Store(minute == 1 || minute == 2)
			time.Sleep(leaderCheckInterval + sampleTimeout) // A new leader samples at once.
			synctest.Wait()
			if n := samples.Load(); n != want {
				t.Errorf("when minute %d began there were %d samples, want %d", minute, n, want)
			}
			time.Sleep(time.Minute - leaderCheckInterval - sampleTimeout)
			synctest.Wait()
			if n := samples.Load(); n != want || failures.Load() != want {
				t.Errorf("after minute %d there were %d samples and %d failures, want %d", minute, n, failures.Load(), want)
			}
		}
		cancel()
		<-done
	})
}
