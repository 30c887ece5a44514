package broker

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

// DialTLS returns a dial function that calls config for each connection, so that rotated
// certificates take effect.
func DialTLS(config func() *tls.Config, timeout time.Duration) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout}, Config: config()}
		return dialer.DialContext(ctx, network, address)
	}
}
