package deliver

import (
	"sync"
	"sync/atomic"
)

// goroutinePool does a job on as many goroutines at once as it is called. Some of those that are
// done wait for the next call: a goroutine begins with a small stack, and to grow it costs an event
// that finds an idle worker, on cold caches, as much as its lane, its decoding and its context
// together.
type goroutinePool struct {
	job     func()
	members sync.WaitGroup
	calls   chan struct{} // taken by one that waits
	waiting atomic.Int32
	over    chan struct{}

	mu    sync.Mutex // held to call: none comes after the end
	ended bool
}

// maxWaiting is how many wait. More are needed at once only where events come fast, and goroutines
// find no rest.
const maxWaiting = 8

func newGoroutinePool(job func()) *goroutinePool {
	return &goroutinePool{job: job, calls: make(chan struct{}), over: make(chan struct{})}
}

// call starts the job once more. It does not block. After the end it does nothing.
func (c *goroutinePool) call() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return
	}
	select {
	case c.calls <- struct{}{}:
	default:
		c.members.Go(c.member)
	}
}

// do runs something else on a goroutine that end waits for. The caller is a member.
func (c *goroutinePool) do(job func()) { c.members.Go(job) }

// member works until it is not needed. The job may end its goroutine (runtime.Goexit).
func (c *goroutinePool) member() {
	for {
		c.job()
		if !c.wait() {
			return
		}
	}
}

// wait reports whether another call came.
func (c *goroutinePool) wait() bool {
	defer c.waiting.Add(-1)
	if c.waiting.Add(1) > maxWaiting {
		return false
	}
	select {
	case <-c.calls:
		return true
	case <-c.over:
		return false
	}
}

// end lets those that wait go, and returns when all are gone. It is called once.
func (c *goroutinePool) end() {
	c.mu.Lock()
	c.ended = true
	c.mu.Unlock()
	close(c.over)
	c.members.Wait()
}
