package sink

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// probeGap is how long a receiver must have taken nothing before a lone request is sent on a
	// new connection. It is shorter than the time between two probes of the circuit breaker.
	probeGap = 200 * time.Millisecond
	// failingAge is the maximum age of connections on which requests overlap and all fail.
	failingAge = 5 * time.Second
)

// connections makes a webhook follow DNS. net/http looks a name up only for a new connection, and
// keeps a busy one for ever. So the whole pool is replaced when it is old, and before a probe.
type connections struct {
	open   func() http.RoundTripper // returns an empty pool
	maxAge time.Duration
	now    func() time.Time

	mu       sync.Mutex
	current  *pool
	passedAt time.Time // when the receiver last took an event
	failing  bool      // it has not taken the latest one
}

// pool is one generation of connections.
type pool struct {
	http.RoundTripper
	born     time.Time
	requests int // under way
}

// newConnections returns the connections of a webhook. A transport of the user's cannot be copied,
// so its idle connections are closed instead.
func newConnections(own http.RoundTripper, concurrency int, maxAge time.Duration) *connections {
	c := &connections{maxAge: maxAge, now: time.Now}
	c.open = func() http.RoundTripper {
		if own != nil {
			return own
		}
		return newTransport(concurrency)
	}
	return c
}

// acquire returns the pool for one request. Call release when its answer has been read.
func (c *connections) acquire() *pool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if c.current != nil && c.outdated(now) {
		c.current.closeIdle()
		c.current = nil
	}
	if c.current == nil {
		c.current = &pool{RoundTripper: c.open(), born: now}
	}
	c.current.requests++
	return c.current
}

func (c *connections) outdated(now time.Time) bool {
	age := now.Sub(c.current.born)
	if age >= c.maxAge {
		return true
	}
	if !c.failing {
		return false
	}
	failingFor := min(age, now.Sub(c.passedAt))
	return failingFor >= failingAge || failingFor >= probeGap && c.current.requests == 0
}

// release ends a request.
func (c *connections) release(p *pool, failed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.requests--
	if p != c.current {
		if p.requests == 0 {
			p.closeIdle()
		}
		return
	}
	c.failing = failed
	if !failed {
		c.passedAt = c.now()
	}
}

func (c *connections) closeIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != nil {
		c.current.closeIdle()
	}
}

func (p *pool) closeIdle() {
	if t, ok := p.RoundTripper.(interface{ CloseIdleConnections() }); ok {
		t.CloseIdleConnections()
	}
}

// newTransport keeps a connection open for each concurrent handler. http.DefaultTransport keeps
// two.
func newTransport(concurrency int) *http.Transport {
	return &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		OnProxyConnectResponse: proxyRefusal,
		DialContext:            (&net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}).DialContext,
		TLSHandshakeTimeout:    10 * time.Second,
		ForceAttemptHTTP2:      true,
		MaxIdleConnsPerHost:    concurrency,
		IdleConnTimeout:        90 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
		// All requests share one HTTP/2 connection; without pings a silent one fails them all until
		// the operating system gives it up.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 5 * time.Second},
	}
}

// traceConnecting returns a context for a request, and a flag that is set while the request has no
// connection to the receiver: during the DNS lookup, the dial, a proxy's CONNECT and the TLS
// handshake. A request that fails then has not shown its event to the receiver.
func traceConnecting(ctx context.Context) (context.Context, *atomic.Bool) {
	connecting := new(atomic.Bool)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { connecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connecting.Store(false) },
	}), connecting
}
