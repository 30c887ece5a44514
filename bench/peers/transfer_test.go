package peers

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

// metered returns each library with its default settings and 20 subscribers, in one process and in
// two.
func metered() (all []candidate) {
	for _, replicas := range []int{1, 2} {
		for _, c := range []candidate{namedGroup, defaultRiver, defaultWatermill} {
			all = append(all, c.in(fmt.Sprint(replicas, "-metered"), scene{work: typed, types: 20, replicas: replicas, metered: true}))
		}
	}
	return all
}

func BenchmarkTransfer(b *testing.B) {
	for round := range *rounds {
		b.Run(fmt.Sprint("round=", round+1), measureTransfer)
	}
}

// measureTransfer counts the traffic of idle consumers. All candidates run at the same time,
// because their bytes do not depend on the machine's load.
func measureTransfer(b *testing.B) {
	var loads []*load
	for _, c := range metered() {
		loads = append(loads, newLoad(b, c, 0))
	}
	time.Sleep(fleetRest)
	for _, l := range loads {
		l.traffic.Reset()
	}
	time.Sleep(*length)
	for _, l := range loads {
		r := l.traffic.Read()
		f := figures{"GB/month": r.GBPerMonth(), "round-trips/s": float64(r.Total().RoundTrips) / r.Elapsed.Seconds()}
		b.Run(l.String(), f.report)
	}
}

// meteredAddress returns a connection URL for the database, and the meter of its traffic.
func (d *database) meteredAddress(tb testing.TB) (string, *traffic.Meter) {
	tb.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	var running sync.WaitGroup
	tb.Cleanup(func() {
		_ = listener.Close()
		running.Wait() // The consumers have ended, and so have their connections.
	})
	meter := traffic.NewMeter()
	network, target := d.serverAddress()
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // The listener was closed.
			}
			server, err := net.Dial(network, target)
			if err != nil {
				tb.Error(err)
				_ = client.Close()
				continue
			}
			running.Go(func() { meter.Relay(client, server) })
		}
	})
	return withParameter(tb, d.addressThrough(tb, listener.Addr().String()), "sslmode", "disable"), meter
}

// TestTransfer checks that each library's events pass the meter.
func TestTransfer(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	const events = 20
	const orderBytes = 1400
	for _, c := range metered()[:3] {
		t.Run(c.String(), func(t *testing.T) {
			l := newLoad(t, c, 0)
			l.traffic.Reset()
			l.preload(t, events)
			l.awaitBacklog(t, events)
			r := l.traffic.Read()
			if r.Total().Bytes < events*orderBytes {
				t.Errorf("want at least %d bytes, got:\n%s", events*orderBytes, r)
			}
		})
	}
}
