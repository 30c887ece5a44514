package deliver

import (
	"sync"
	"sync/atomic"
)

// goroutinePool runs a fixed job concurrently, once for each call of start, and keeps a few idle
// goroutines for reuse. That lowers latency, because a new goroutine has to grow its stack. On an
// idle worker with cold caches, stack growth takes as long as the combined work of queueing an
// event, decoding it and creating its context.
type goroutinePool struct {
	job        func()
	goroutines sync.WaitGroup
	wake       chan struct{} // unbuffered; idle goroutines receive from it
	idle       atomic.Int32
	done       chan struct{} // closed by stop

	mu      sync.Mutex // ensures that start adds no goroutine after stop
	stopped bool
}

// maxIdle is the maximum number of idle goroutines. More are needed only under heavy load, and then
// goroutines rarely become idle.
const maxIdle = 8

func newGoroutinePool(job func()) *goroutinePool {
	return &goroutinePool{job: job, wake: make(chan struct{}), done: make(chan struct{})}
}

// start runs the job on an idle or a new goroutine. It never blocks, and does nothing after stop.
func (p *goroutinePool) start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return
	}
	select {
	case p.wake <- struct{}{}:
	default:
		p.goroutines.Go(p.loop)
	}
}

// spawn runs another job on a new goroutine, which stop also waits for. Only a goroutine of the
// pool may call it.
func (p *goroutinePool) spawn(job func()) { p.goroutines.Go(job) }

// loop is the body of each pooled goroutine. The job may end it with runtime.Goexit.
func (p *goroutinePool) loop() {
	for {
		p.job()
		woken := p.wait()
		if !woken {
			return
		}
	}
}

// wait idles until start wakes this goroutine. It returns false if the goroutine should exit,
// because enough others are idle or the pool has stopped.
func (p *goroutinePool) wait() bool {
	idle := p.idle.Add(1)
	defer p.idle.Add(-1)
	if idle > maxIdle {
		return false
	}
	select {
	case <-p.wake:
		return true
	case <-p.done:
		return false
	}
}

// stop releases the idle goroutines, and waits for all goroutines to exit. Call it only once.
func (p *goroutinePool) stop() {
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()
	close(p.done)
	p.goroutines.Wait()
}
