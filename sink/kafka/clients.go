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

// mostProducers bounds the clients beside the shared one. Each has its own connections.
const mostProducers = 4

// clients has the clients of a sink.
//
// When a broker refuses a batch, a client fails the records that it has for the partition at that
// moment. It sends those that it gets a moment later, and they would overtake. So the shared client
// gets at most one record of an aggregate at a time. More go through a [producer].
type clients struct {
	opts   []kgo.Opt
	cancel context.CancelFunc // ends the requests of all clients
	shared atomic.Pointer[kgo.Client]
	lent   chan struct{} // a token for each producer in use

	mu     sync.Mutex
	idle   []*producer
	inUse  []*producer
	closed bool
}

// producer is a client that serves one call at a time, and handles no response until it has all
// records of a flush. So a refused batch fails all later records of its partition.
type producer struct {
	*kgo.Client
	known     map[string]bool // the topics whose partitions the client has loaded
	responses *responseGate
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
	c := &clients{opts: slices.Clip(append(opts, kgo.WithContext(ctx))), cancel: cancel, lent: make(chan struct{}, mostProducers)}
	shared, err := kgo.NewClient(c.opts...)
	c.shared.Store(shared)
	return c, err
}

// borrow returns a producer, which the caller must give back.
func (c *clients) borrow(ctx context.Context) (*producer, error) {
	select {
	case c.lent <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p, err := c.idleOrNew()
	if err != nil {
		<-c.lent
		return nil, err
	}
	c.inUse = append(c.inUse, p)
	return p, nil
}

// idleOrNew returns a producer that is not in use. The caller holds the lock.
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
	return &producer{Client: client, known: make(map[string]bool), responses: responses}, nil
}

func (c *clients) giveBack(p *producer, stale bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inUse = slices.DeleteFunc(c.inUse, func(other *producer) bool { return other == p })
	switch {
	case c.closed: // close has closed it
	case stale:
		go p.Close()
	default:
		c.idle = append(c.idle, p)
	}
	<-c.lent
}

// replace makes a new shared client, unless another call has done so.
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
	c.cancel() // else a client waits a second for a broker that is away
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
