// Package kraft runs Apache Kafka for tests and benchmarks, from the jars that tools/fetch-jars.sh
// fetches.
package kraft

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// Requested returns the version in OUTBOX_TEST_KAFKA_VERSION. If it is empty, tests start no Java.
func Requested() string { return os.Getenv("OUTBOX_TEST_KAFKA_VERSION") }

// Options configures a cluster. The zero value is one broker.
type Options struct {
	// Brokers is the number of brokers. A single broker is its own controller. Several brokers get
	// a separate one, so that a test can stop any of them.
	Brokers int
	// Settings are lines of server.properties, which override those of this package.
	Settings []string
	// Measured runs Java as in production, instead of with the options for a quick start.
	Measured bool
}

// Cluster is a running Kafka cluster.
type Cluster struct {
	// Brokers holds the brokers. Their ids count from 1.
	Brokers []*Node
	// Admin is a client with all permissions.
	Admin *kadm.Client

	t       testing.TB
	options Options
	jars    string
}

// Start runs a cluster until the test ends. The version is [Requested], or else 4.4.0.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	installed.Program(t, "java")
	c := &Cluster{t: t, options: o, jars: installed.File(t, "kafka-"+cmp.Or(Requested(), "4.4.0"))}
	quorum := freeAddress(t)
	controllerID := 1
	if o.Brokers > 1 {
		controllerID = 0
		controller := c.newNode(controllerID, "0@"+quorum)
		controller.Settings = append(controller.Settings, "process.roles=controller", "listeners=CONTROLLER://"+quorum)
		controller.format()
		controller.launch()
	}
	for id := 1; id <= max(o.Brokers, 1); id++ {
		n := c.newNode(id, fmt.Sprintf("%d@%s", controllerID, quorum))
		listeners := "listeners=OPEN://" + n.Address + ",LOGIN://" + n.LoginAddress
		if id == controllerID {
			n.Settings = append(n.Settings, "process.roles=broker,controller", listeners+",CONTROLLER://"+quorum)
			n.format()
		} else {
			n.Settings = append(n.Settings, "process.roles=broker", listeners)
			n.formatBroker()
		}
		n.launch()
		c.Brokers = append(c.Brokers, n)
	}
	for _, n := range c.Brokers {
		n.awaitStarted()
	}

	admin, err := kadm.NewOptClient(kgo.SeedBrokers(strings.Split(c.Address(), ",")...), kgo.MetadataMinAge(10*time.Millisecond))
	must(t, err)
	t.Cleanup(admin.Close)
	c.Admin = admin
	return c
}

// Address returns the [Node.Address] of all brokers, separated by commas.
func (c *Cluster) Address() string {
	var list []string
	for _, n := range c.Brokers {
		list = append(list, n.Address)
	}
	return strings.Join(list, ",")
}

func freeAddress(t testing.TB) string {
	t.Helper()
	address, err := freeport.Address()
	must(t, err)
	return address
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
