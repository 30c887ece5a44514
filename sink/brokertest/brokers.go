package brokertest

import (
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// Message is a message as a consumer sees it.
type Message struct {
	Headers map[string]string
	Body    string
	// Partition is the Kafka partition.
	Partition int32
}

// Broker is a running message broker, with functions that inspect it and inject faults.
type Broker struct {
	// Address is the URL with which a sink connects to the broker.
	Address string
	// Stop kills the server, and Start starts it again with its data.
	Stop, Start func()
	// Read returns all messages that the tests have published, in order within each aggregate. It
	// uses the broker's own client, not the sink under test.
	Read func(t testing.TB) []Message

	// Allow prepares the server to accept events of the given aggregate types only, until the next
	// call. The restriction is visible to a sink whose address omits ?create=true.
	Allow func(t testing.TB, aggregateTypes ...string)
	// Freeze suspends the server's process, and Thaw resumes it. Both are nil for a server that
	// runs in the test's process.
	Freeze, Thaw func()
	// Fill makes the server run out of storage for messages, and Drain frees the storage again.
	Fill, Drain func(t testing.TB)
	// Password is the password of the user "outbox". From its next start, the server accepts only
	// that user. If Password is empty, the server needs no login. RabbitMQ always requires "guest"
	// instead.
	Password string

	secure   *tls.Config // TLS settings for the next start of Kafka or NATS
	settings string      // extra configuration for the next start of NATS
	kafka    *kfake.Cluster
	nats     *server.Server
	control  func(t testing.TB, args ...string) // runs rabbitmqctl

	server     string // host:port
	advertised string // the address that Kafka advertises; defaults to server
}

// Behind puts a proxy in front of the server, so that a test can break the network. It points
// b.Address at the proxy.
func (b *Broker) Behind(t testing.TB) *netcut.Proxy {
	t.Helper()
	proxy := netcut.New(t, "tcp", b.server)
	b.Address = strings.Replace(b.Address, b.server, proxy.Addr(), 1)
	// Kafka clients connect to the advertised address, and would otherwise bypass the proxy.
	if strings.HasPrefix(b.Address, "kafka") {
		b.Stop()
		b.advertised = proxy.Addr()
		b.Start()
	}
	return proxy
}

// Brokers maps each kind of broker to a function that runs one until the test ends. If the server
// is not installed, the function skips the test, or fails it in .ci/run.
var Brokers = map[string]func(t testing.TB) *Broker{"kafka": startKafka, "nats": startNATS, "rabbitmq": startRabbitMQ, "redis": startRedis}

// onlyFor leaves a test out if OUTBOX_TEST_BROKER names a different key of [Brokers].
func onlyFor(t testing.TB, broker string) {
	if only := os.Getenv("OUTBOX_TEST_BROKER"); only != "" && only != broker {
		tier.Elsewhere(t, "with "+broker)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freePort(t testing.TB) int {
	t.Helper()
	address, err := freeport.Address()
	must(t, err)
	awaitClosed(address)
	return int(netip.MustParseAddrPort(address).Port())
}

// awaitClosed waits until connections to address are refused. Closing a listener is not enough: a
// child process that another test is starting holds a copy of each socket between fork and exec.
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
