package kafka

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// maxProducers limits the clients in addition to the shared one. Each has its own connections.
const maxProducers = 4

// clients manages a sink's Kafka clients: one shared client, and a pool of exclusive producers.
//
// When a broker rejects a batch, a client fails the records that it has buffered for that
// partition. It still sends records that are added a moment later, and those would overtake the
// failed ones. So the shared client gets at most one record of an aggregate at a time. A delivery
// with several records of one aggregate uses a [producer].
type clients struct {
	opts   []kgo.Opt
	cancel context.CancelFunc // cancels the requests of all clients
	shared atomic.Pointer[kgo.Client]
	slots  chan struct{} // a semaphore with one token for each producer in use

	mu     sync.Mutex
	idle   []*producer
	inUse  []*producer
	closed bool
}

// producer is a client that serves one delivery at a time. It handles no response until all records
// of a flush are buffered, so a rejected batch fails all later records of its partition.
type producer struct {
	*kgo.Client
	loadedTopics map[string]bool // the topics whose partitions the client has loaded
	responses    *responseGate
}

// responseGate keeps a client from handling responses while the gate is locked.
//
// [kgo.ManualFlushing] is not enough. It keeps the client from starting the goroutine that sends,
// but that goroutine can outlive the previous flush, and then sends records as they are added.
type responseGate struct{ sync.RWMutex }

// OnBrokerRead implements [kgo.HookBrokerRead]. The client calls it between reading a response and
// handling it.
func (g *responseGate) OnBrokerRead(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	g.RLock()
	defer g.RUnlock()
}

func newClients(opts []kgo.Opt) (*clients, error) {
	ctx, cancel := context.WithCancel(context.Background())
	c := &clients{
		opts:   slices.Clip(append(opts, kgo.WithContext(ctx))),
		cancel: cancel,
		slots:  make(chan struct{}, maxProducers),
	}
	shared, err := kgo.NewClient(c.opts...)
	c.shared.Store(shared)
	return c, err
}

// acquire waits for a free producer. The caller must release it.
func (c *clients) acquire(ctx context.Context) (*producer, error) {
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p, err := c.idleOrNew()
	if err != nil {
		<-c.slots
		return nil, err
	}
	c.inUse = append(c.inUse, p)
	return p, nil
}

// idleOrNew returns an idle producer, or creates one. The caller must hold c.mu.
func (c *clients) idleOrNew() (*producer, error) {
	if c.closed {
		return nil, kgo.ErrClientClosed
	}
	if last := len(c.idle) - 1; last >= 0 {
		p := c.idle[last]
		c.idle = c.idle[:last]
		return p, nil
	}
	responses := new(responseGate)
	client, err := kgo.NewClient(append(c.opts, kgo.ManualFlushing(), kgo.MaxBufferedRecords(math.MaxInt32), kgo.WithHooks(responses))...)
	if err != nil {
		return nil, err
	}
	return &producer{Client: client, loadedTopics: make(map[string]bool), responses: responses}, nil
}

// release returns p to the pool, or closes it if it has a stale topic id.
func (c *clients) release(p *producer, stale bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inUse = slices.DeleteFunc(c.inUse, func(other *producer) bool { return other == p })
	switch {
	case c.closed: // clients.close has already closed p
	case stale:
		go p.Close()
	default:
		c.idle = append(c.idle, p)
	}
	<-c.slots
}

// replace replaces the stale shared client, unless another delivery has already done so.
func (c *clients) replace(stale *kgo.Client) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.shared.Load() != stale {
		return
	}
	if client, err := kgo.NewClient(c.opts...); err == nil { // the same options have worked before
		c.shared.Store(client)
		go stale.Close()
	}
}

// close closes all clients, including the producers in use. Only Close fails the records that a
// client has buffered: with its context canceled, a flush would wait for them forever.
func (c *clients) close() {
	c.cancel() // otherwise Close waits a second for an unavailable broker
	c.mu.Lock()
	defer c.mu.Unlock()
	var group sync.WaitGroup
	group.Go(c.shared.Load().Close)
	for _, p := range slices.Concat(c.idle, c.inUse) {
		group.Go(p.Close)
	}
	c.idle = nil
	c.inUse = nil
	c.closed = true
	group.Wait()
}
