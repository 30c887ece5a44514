package poller

import (
	"sync"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/queue"
)

// inbox has what other goroutines tell the fetch loop. The loop takes everything at once, between
// two statements. So whatever a statement returns is compared with what was in flight when it
// began.
type inbox struct {
	mu   sync.Mutex
	news news
	bell chan struct{} // there is something
}

// news is what has happened since the loop last looked.
type news struct {
	announced int                  // events that somebody has announced
	woken     bool                 // there may be new events
	redriven  bool                 // somebody has made events due, or changed a subscriber
	moved     bool                 // a worker has come or gone, or has given something up
	gate      bool                 // the gate has changed, or who may be silent
	settled   [][]queue.Settlement // outcomes that are committed
}

func newInbox() *inbox { return &inbox{bell: make(chan struct{}, 1)} }

// tell adds to the news and wakes the loop. It never waits for it.
func (b *inbox) tell(add func(*news)) {
	b.mu.Lock()
	add(&b.news)
	b.mu.Unlock()
	b.ring()
}

// ring has the loop look at its clocks anew.
func (b *inbox) ring() { pause.Signal(b.bell) }

func (b *inbox) take() news {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.news
	b.news = news{}
	return n
}

// announced reports whether an announcement has come since the loop last looked.
func (b *inbox) announced() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.news.announced > 0
}
