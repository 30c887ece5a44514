package deploys

import (
	"context"
	"net"
	"sync"
)

// network is one replica's way to the database. Unlike a netcut.Proxy it copies no bytes, and can
// spare single connections.
type network struct {
	mu     sync.Mutex
	conns  set[net.Conn]
	healed chan struct{} // nil unless the network is cut
}

// dial connects, but waits while the network is cut.
func (n *network) dial(ctx context.Context, kind, address string) (net.Conn, error) {
	n.mu.Lock()
	for n.healed != nil {
		healed := n.healed
		n.mu.Unlock()
		select {
		case <-healed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		n.mu.Lock()
	}
	defer n.mu.Unlock()
	conn, err := new(net.Dialer).DialContext(ctx, kind, address)
	if err == nil {
		n.conns[conn] = true
	}
	return conn, err
}

// spare lets conn survive the next cut.
func (n *network) spare(conn net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[conn] = false
}

func (n *network) cut() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.healed = make(chan struct{})
	for conn, doomed := range n.conns {
		if doomed {
			_ = conn.Close() // The replica may have closed it already.
		}
		n.conns[conn] = true
	}
}

func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.healed != nil {
		close(n.healed)
		n.healed = nil
	}
}
