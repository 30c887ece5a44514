package deliver

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestGoroutinePool(t *testing.T) {
	t.Parallel()

	t.Run("runs the job concurrently, once for each start", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			release := make(chan struct{})
			var doing, done atomic.Int32
			pool := newGoroutinePool(func() {
				doing.Add(1)
				<-release
				done.Add(1)
			})
			const many = 3 * maxIdle
			for range many {
				pool.start()
			}
			synctest.Wait()
			if doing.Load() != many {
				t.Errorf("%d jobs run at once, want %d: one for each start", doing.Load(), many)
			}
			close(release)
			synctest.Wait()
			for range many {
				pool.start()
			}
			pool.stop()
			if done.Load() != 2*many {
				t.Errorf("%d jobs are done, want %d: one for each start", done.Load(), 2*many)
			}
		})
	})
	t.Run("keeps some idle goroutines until it is stopped", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			release := make(chan struct{})
			pool := newGoroutinePool(func() { <-release })
			for range 2 * maxIdle {
				pool.start()
			}
			close(release)
			synctest.Wait()
			if pool.idle.Load() != maxIdle {
				t.Errorf("%d goroutines are idle, want %d: the others must exit", pool.idle.Load(), maxIdle)
			}
			pool.start()
			synctest.Wait()
			if pool.idle.Load() != maxIdle {
				t.Errorf("%d goroutines are idle after another job, want %d", pool.idle.Load(), maxIdle)
			}
			pool.stop() // synctest fails the test if a goroutine leaks
		})
	})
	t.Run("runs nothing after it is stopped", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			pool := newGoroutinePool(func() { t.Error("the job runs, want no job after stop") })
			pool.stop()
			pool.start()
			synctest.Wait()
		})
	})
	t.Run("the job may end its goroutine", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			var done atomic.Int32
			pool := newGoroutinePool(func() {
				done.Add(1)
				runtime.Goexit()
			})
			for range 3 {
				pool.start()
				synctest.Wait()
			}
			pool.stop()
			expect.Equal(t, "jobs", done.Load(), 3, "each start runs one")
			expect.Equal(t, "idle goroutines", pool.idle.Load(), 0, "each job has ended its goroutine")
		})
	})
}
