package measure

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
)

// arrivals records when each event first reached a handler. It is safe for concurrent use, but only
// one goroutine at a time may call wait.
type arrivals struct {
	mu    sync.Mutex
	at    map[int64]time.Time // arrival times by event id
	added chan struct{}       // signaled after each arrival
}

func newArrivals() *arrivals {
	return &arrivals{at: make(map[int64]time.Time), added: make(chan struct{}, 1)}
}

func (a *arrivals) add(id int64) {
	now := time.Now()
	a.mu.Lock()
	if _, again := a.at[id]; !again {
		a.at[id] = now
	}
	a.mu.Unlock()
	pause.Signal(a.added)
}

func (a *arrivals) lookup(id int64) (at time.Time, arrived bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at, arrived = a.at[id]
	return at, arrived
}

// wait blocks until the event has arrived, and returns its arrival time.
func (a *arrivals) wait(ctx context.Context, id int64) (time.Time, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("event %d has not arrived within %s", id, waitTimeout))
	defer cancel()
	for {
		if at, arrived := a.lookup(id); arrived {
			return at, nil
		}
		select {
		case <-a.added:
		case <-ctx.Done():
			return time.Time{}, context.Cause(ctx)
		}
	}
}
