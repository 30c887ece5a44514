package pgtest

import (
	"net"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

// Metered returns a URL that connects through a proxy, and the meter of that proxy's traffic.
func (d *DB) Metered(t testing.TB) (string, *traffic.Meter) {
	t.Helper()
	meter := traffic.NewMeter()
	return d.MeteredBy(t, meter), meter
}

// MeteredBy is [DB.Metered] for a meter that counts the traffic of several addresses.
func (d *DB) MeteredBy(t testing.TB, meter *traffic.Meter) string {
	t.Helper()
	target := d.Proxy(t).Addr()
	return d.serveClients(t, func(client net.Conn) {
		server, err := net.Dial("tcp", target)
		if err == nil {
			meter.Relay(client, server)
		}
	})
}
