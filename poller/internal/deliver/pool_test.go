package deliver

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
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
				t.Errorf("%d at once", doing.Load())
			}
			close(release)
			synctest.Wait()
			for range many {
				pool.start()
			}
			pool.stop()
			if done.Load() != 2*many {
				t.Errorf("done %d times, called %d times", done.Load(), 2*many)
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
				t.Errorf("%d goroutines are idle", pool.idle.Load())
			}
			pool.start()
			synctest.Wait()
			if pool.idle.Load() != maxIdle {
				t.Errorf("after a call %d goroutines are idle", pool.idle.Load())
			}
			pool.stop() // synctest fails the test if a goroutine leaks
			pool.start()
			synctest.Wait()
			if pool.idle.Load() != 0 {
				t.Errorf("a goroutine was started after stop")
			}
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
			if done.Load() != 3 || pool.idle.Load() != 0 {
				t.Errorf("done %d times, %d goroutines are idle", done.Load(), pool.idle.Load())
			}
		})
	})
}
