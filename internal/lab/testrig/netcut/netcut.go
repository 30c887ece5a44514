// Package netcut is a TCP proxy that simulates network failures in tests. It can cut a connection,
// so that both ends see it close, or blackhole it, so that neither end sees anything.
package netcut

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lib/pause"
)

// Proxy forwards connections to one target. Its methods are safe for concurrent use.
type Proxy struct {
	listener net.Listener
	running  sync.WaitGroup

	mu      sync.Mutex
	network string
	target  string
	state   state
	changed chan struct{}   // closed when the state changes
	links   context.Context // cancelled to cut all current connections
	cutAll  context.CancelFunc
	rate    int // bytes a second, per connection and direction; 0 is unlimited
	delay   time.Duration
}

type state int

const (
	open       state = iota
	cut              // connections are closed as soon as they are accepted
	blackholed       // connections stay open, but no bytes are forwarded
)

// New starts a proxy to a target, such as ("tcp", "127.0.0.1:5432") or ("unix",
// "/tmp/.s.PGSQL.5432"), on a free port of 127.0.0.1. It is closed when the test ends.
func New(t testing.TB, network, target string) *Proxy {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("netcut: %v", err)
	}
	p := &Proxy{network: network, target: target, listener: listener, changed: make(chan struct{})}
	p.links, p.cutAll = context.WithCancel(context.Background())
	p.running.Go(p.accept)
	t.Cleanup(func() {
		p.Cut()
		_ = p.listener.Close()
		p.running.Wait()
	})
	return p
}

// Addr returns the proxy's host:port.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Cut closes all open connections. Until Heal, new connections are closed immediately.
func (p *Proxy) Cut() { p.set(cut) }

// Blackhole stops forwarding data and connection closes in both directions until Heal. New
// connections are accepted and get no response. The proxy still acknowledges packets, like a load
// balancer in front of a dead server, so TCP's own timeouts do not fire.
func (p *Proxy) Blackhole() { p.set(blackholed) }

// Heal forwards new connections again, and resumes those that Blackhole stalled.
func (p *Proxy) Heal() { p.set(open) }

// Redirect sends new connections to another target, like a DNS change. Open connections keep their
// target.
func (p *Proxy) Redirect(network, target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.network = network
	p.target = target
}

// Throttle limits each direction of each new connection to bytesPerSecond. The proxy buffers the
// excess, as a slow network does, so the sender finishes long before the receiver.
func (p *Proxy) Throttle(bytesPerSecond int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate = bytesPerSecond
}

// Delay adds a latency of d to each direction of each new connection.
func (p *Proxy) Delay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

func (p *Proxy) set(s state) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = s
	close(p.changed)
	p.changed = make(chan struct{})
	if s == cut {
		p.cutAll()
		p.links, p.cutAll = context.WithCancel(context.Background())
	}
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return // closed
		}
		p.mu.Lock()
		s := p.state
		links := p.links
		rate := p.rate
		delay := p.delay
		p.mu.Unlock()
		if s == cut {
			_ = client.Close()
			continue
		}
		p.running.Go(func() { p.serve(links, client, rate, delay) })
	}
}

// serve connects a client to the target and moves bytes until both directions have ended.
func (p *Proxy) serve(links context.Context, client net.Conn, rate int, delay time.Duration) {
	ctx, end := context.WithCancel(links)
	defer end()
	context.AfterFunc(ctx, func() { _ = client.Close() })
	if !p.awaitForwarding(ctx) {
		return
	}
	p.mu.Lock()
	network := p.network
	target := p.target
	p.mu.Unlock()
	server, err := (&net.Dialer{}).DialContext(ctx, network, target)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	var up sync.WaitGroup
	up.Go(func() { p.pump(ctx, end, server, client, rate, delay) })
	p.pump(ctx, end, client, server, rate, delay)
	up.Wait()
}

// awaitForwarding blocks while the proxy is a black hole. It reports whether the connection is
// still open.
func (p *Proxy) awaitForwarding(ctx context.Context) bool {
	for {
		p.mu.Lock()
		s := p.state
		changed := p.changed
		p.mu.Unlock()
		if s != blackholed || ctx.Err() != nil {
			return ctx.Err() == nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// pump copies bytes in one direction, and then half-closes the destination. A failed write ends
// both directions.
func (p *Proxy) pump(ctx context.Context, end func(), to, from net.Conn, rate int, delay time.Duration) {
	type chunk struct {
		bytes []byte
		at    time.Time
	}
	kept := make(chan chunk, 4096)
	p.running.Go(func() {
		defer close(kept)
		buf := make([]byte, 32<<10)
		for {
			n, err := from.Read(buf)
			select {
			case kept <- chunk{bytes.Clone(buf[:n]), time.Now()}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	})
	for c := range kept {
		if rate > 0 {
			_ = pause.For(ctx, time.Duration(len(c.bytes))*time.Second/time.Duration(rate))
		}
		precise.Sleep(delay - time.Since(c.at))
		if !p.awaitForwarding(ctx) {
			return
		}
		if _, err := to.Write(c.bytes); err != nil {
			end()
			return
		}
	}
	if half, ok := to.(interface{ CloseWrite() error }); ok && p.awaitForwarding(ctx) {
		_ = half.CloseWrite()
	}
}
