package retry

import (
	"sync"
	"time"
)

// MinFreeDelay is the minimum delay of a free retry: one that does not count as an attempt. Free
// retries can repeat forever, so they must not become a busy loop.
const MinFreeDelay = time.Second

// maxFreeRate is the maximum sustained number of free retries per second. Without it, a missing
// topic with 20,000 waiting aggregates would saturate a CPU core.
const maxFreeRate = 1000

// Spreader delays free retries so that they do not exceed maxFreeRate. The zero value is ready to
// use.
type Spreader struct {
	mu   sync.Mutex
	next time.Time // next unreserved time slot
}

// Reserve reserves a time slot for one retry, and returns the amount to add to its delay.
func (s *Spreader) Reserve(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next.Before(now) {
		s.next = now
	}
	d := s.next.Sub(now)
	s.next = s.next.Add(time.Second / maxFreeRate)
	return d
}
