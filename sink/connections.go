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
	// reconnectBeforeProbe is how long all requests must have failed before an idle pool is
	// replaced. It is shorter than the interval between the probes of the worker's circuit breaker,
	// so each probe gets a new connection.
	reconnectBeforeProbe = 200 * time.Millisecond
	// maxFailingAge is how long all requests must have failed before even a busy pool is replaced.
	maxFailingAge = 5 * time.Second
)

// connections makes a webhook follow DNS changes. net/http resolves a name only when it dials, and
// keeps a busy connection forever. So the whole pool is replaced when it reaches maxAge, and sooner
// while requests fail.
type connections struct {
	open   func() http.RoundTripper // returns an empty pool
	maxAge time.Duration
	now    func() time.Time

	mu          sync.Mutex
	current     *pool
	succeededAt time.Time // the time of the last successful request
	failing     bool      // whether the last request failed
}

// pool is one generation of connections.
type pool struct {
	http.RoundTripper
	createdAt time.Time
	requests  int // the number of requests in progress
}

// newConnections returns the connections of a webhook. custom is the user's transport, or nil. A
// custom transport cannot be copied, so replacing the pool only closes its idle connections.
func newConnections(custom http.RoundTripper, concurrency int, maxAge time.Duration) *connections {
	c := &connections{maxAge: maxAge, now: time.Now}
	c.open = func() http.RoundTripper {
		if custom != nil {
			return custom
		}
		return newTransport(concurrency)
	}
	return c
}

// acquire returns the pool for one request. Call release after reading the response.
func (c *connections) acquire() *pool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if c.current != nil && c.shouldReplacePool(now) {
		c.current.closeIdle()
		c.current = nil
	}
	if c.current == nil {
		c.current = &pool{RoundTripper: c.open(), createdAt: now}
	}
	c.current.requests++
	return c.current
}

// shouldReplacePool reports whether the current pool is too old, or has failed for too long. The
// caller must hold c.mu.
func (c *connections) shouldReplacePool(now time.Time) bool {
	age := now.Sub(c.current.createdAt)
	if age >= c.maxAge {
		return true
	}
	if !c.failing {
		return false
	}
	failingFor := min(age, now.Sub(c.succeededAt))
	return failingFor >= maxFailingAge || failingFor >= reconnectBeforeProbe && c.current.requests == 0
}

// release records the result of a request. The last request of a replaced pool closes that pool's
// connections.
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
		c.succeededAt = c.now()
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

// newTransport returns a transport that keeps an idle connection for each concurrent handler.
// http.DefaultTransport would keep only two.
func newTransport(concurrency int) *http.Transport {
	return &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		OnProxyConnectResponse: checkProxyResponse,
		DialContext:            (&net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}).DialContext,
		TLSHandshakeTimeout:    10 * time.Second,
		ForceAttemptHTTP2:      true,
		MaxIdleConnsPerHost:    concurrency,
		IdleConnTimeout:        90 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
		// All requests share one HTTP/2 connection. Without pings, a dead connection would fail
		// them all until the operating system times it out.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 5 * time.Second},
	}
}

// traceConnecting returns a context for a request, and a flag that is true while the request waits
// for a connection: during the DNS lookup, the dial, a proxy's CONNECT and the TLS handshake. If
// the request fails in that phase, the receiver has not seen the event.
func traceConnecting(ctx context.Context) (context.Context, *atomic.Bool) {
	connecting := new(atomic.Bool)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { connecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connecting.Store(false) },
	}), connecting
}
