package brokertest

import (
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/internal/testrig/netcut"
)

// Message is a message as a consumer sees it.
type Message struct {
	Headers map[string]string
	Body    string
}

// Broker is a running server.
type Broker struct {
	// Address is that of a sink.
	Address string
	// Stop kills the server, and Start starts it again with its data.
	Stop, Start func()
	// Read returns all messages of the event types that the tests publish, in their order for each
	// aggregate. It uses nothing of the sink.
	Read func(t testing.TB) []Message

	// Allow has the server take events of these types of aggregate only, until Allow is called
	// again. An address without ?create=true shows it.
	Allow func(t testing.TB, aggregateTypes ...string)
	// Freeze suspends the server's process, and Thaw lets it go on. Nil: it runs in this one.
	Freeze, Thaw func()
	// Fill leaves the server no room for messages, and Drain gives it back.
	Fill, Drain func(t testing.TB)
	// Password is that of the user "outbox", whom alone the server takes from its next start on.
	// Empty: it takes everybody. RabbitMQ always wants "guest" instead.
	Password string

	secure   *tls.Config // of Kafka or NATS, from the next start on
	settings string      // in the format of NATS, from its next start on
	kafka    *kfake.Cluster
	nats     *server.Server
	control  func(t testing.TB, args ...string) // runs rabbitmqctl

	server     string // host:port
	advertised string // where a Kafka broker says that it is; empty: the same
}

// Behind puts a proxy in front of the server, which can break the network. It changes the address.
func (b *Broker) Behind(t testing.TB) *netcut.Proxy {
	t.Helper()
	proxy := netcut.New(t, "tcp", b.server)
	b.Address = strings.Replace(b.Address, b.server, proxy.Addr(), 1)
	if strings.HasPrefix(b.Address, "kafka") { // else clients would go around it
		b.Stop()
		b.advertised = proxy.Addr()
		b.Start()
	}
	return proxy
}

// Brokers start each kind of broker, which ends with the test. Without CI in the environment they
// skip the test if the server is not installed.
var Brokers = map[string]func(t testing.TB) *Broker{"kafka": startKafka, "nats": startNATS, "rabbitmq": startRabbitMQ, "redis": startRedis}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freePort(t testing.TB) int {
	t.Helper()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	awaitClosed(address)
	return int(netip.MustParseAddrPort(address).Port())
}

// awaitClosed waits until nothing listens at an address whose listener this process has closed. A
// program that another test is starting has a copy of each socket between its fork and its exec.
func awaitClosed(address string) {
	for range 1000 {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return
		}
		if err == nil {
			_ = conn.Close()
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// Attribute returns a CloudEvents attribute, whatever prefix the broker's binding has.
func (r Message) Attribute(name string) string {
	for key, value := range r.Headers {
		if strings.EqualFold(key, "ce_"+name) || strings.EqualFold(key, "ce-"+name) || key == "cloudEvents:"+name {
			return value
		}
	}
	return ""
}
