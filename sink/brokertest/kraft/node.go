package kraft

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/sink/brokertest/internal/child"
)

const clusterID = "b3V0Ym94LWtyYWZ0LXJpZw"

// Node is one process of a cluster.
type Node struct {
	child.Process

	ID int
	// Address is the listener OPEN, which needs no login and grants all permissions.
	Address string
	// LoginAddress is the listener LOGIN, which wants SCRAM and applies ACLs.
	LoginAddress string
	// Settings are the lines of server.properties for the next start. A later line overrides an
	// earlier one.
	Settings []string

	cluster *Cluster
	dir     string
}

func (c *Cluster) newNode(id int, voter string) *Node {
	n := &Node{ID: id, Address: freeAddress(c.t), LoginAddress: freeAddress(c.t), cluster: c, dir: c.t.TempDir()}
	replicas := max(c.options.Brokers, 1)
	const scram = ".sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;"
	n.Settings = append([]string{
		fmt.Sprint("node.id=", id),
		"log.dirs=" + n.path("data"),
		"controller.quorum.voters=" + voter,
		"controller.listener.names=CONTROLLER",
		"inter.broker.listener.name=OPEN",
		"listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
		"listener.name.login.scram-sha-256" + scram,
		"listener.name.login.scram-sha-512" + scram,
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS",
		"num.partitions=4",
		fmt.Sprint("default.replication.factor=", replicas),
		fmt.Sprint("min.insync.replicas=", replicas/2+1),
		fmt.Sprint("offsets.topic.replication.factor=", replicas),
		"offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.min.isr=1",
		"transaction.state.log.num.partitions=1",
		"group.initial.rebalance.delay.ms=0",
		"log.cleaner.dedupe.buffer.size=4000000",
	}, c.options.Settings...)
	c.t.Cleanup(n.Kill)
	return n
}

// Java returns a command that runs one of Kafka's classes, such as a command-line tool.
func (c *Cluster) Java(class string, args ...string) *exec.Cmd {
	options := []string{"-Xms128m", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"}
	if c.options.Measured {
		options = []string{"-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"}
	}
	return exec.Command("java", slices.Concat(options, []string{"-cp", filepath.Join(c.jars, "*"), class}, args)...)
}

func (n *Node) path(name string) string { return filepath.Join(n.dir, name) }

func (n *Node) writeSettings() string {
	file := n.path("server.properties")
	must(n.cluster.t, os.WriteFile(file, []byte(strings.Join(n.Settings, "\n")), 0o600))
	return file
}

func (n *Node) format() {
	output, err := n.cluster.Java("kafka.tools.StorageTool", "format", "-t", clusterID, "-c", n.writeSettings()).CombinedOutput()
	if err != nil {
		n.cluster.t.Fatalf("format Kafka's storage: %v\n%s", err, output)
	}
}

// formatBroker saves a start of Java: a node that is no controller needs only this file.
func (n *Node) formatBroker() {
	must(n.cluster.t, os.Mkdir(n.path("data"), 0o700))
	meta := fmt.Appendf(nil, "version=1\ncluster.id=%s\nnode.id=%d\n", clusterID, n.ID)
	must(n.cluster.t, os.WriteFile(n.path("data/meta.properties"), meta, 0o600))
}

func (n *Node) launch() {
	_ = os.Remove(n.path("log")) // awaitStarted must not find the line of the previous start
	must(n.cluster.t, n.Launch(n.cluster.Java("kafka.Kafka", n.writeSettings()), n.path("log")))
}

func (n *Node) awaitStarted() {
	timeout := time.After(3 * time.Minute)
	for !bytes.Contains(n.Log(), []byte("Kafka Server started")) {
		select {
		case <-time.After(50 * time.Millisecond):
			continue
		case <-n.Exited():
		case <-timeout:
		}
		log := n.Log()
		n.cluster.t.Fatalf("Kafka's node %d has not started. Its log ends:\n%s", n.ID, log[max(0, len(log)-5000):])
	}
}

// Start starts a stopped broker with its data, and waits until it serves clients.
func (n *Node) Start() {
	n.launch()
	n.awaitStarted()
}
