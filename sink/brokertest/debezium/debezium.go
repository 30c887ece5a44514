// Package debezium runs Debezium's outbox event router in a standalone Kafka Connect, for tests and
// benchmarks. tools/fetch-jars.sh fetches the jars.
package debezium

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/sink/brokertest/internal/child"
)

// Options configures Kafka Connect.
type Options struct {
	// Kafka lists the brokers' addresses, separated by commas.
	Kafka string
	// Settings are lines of the worker's properties, which override those of this package. The
	// default converter is JsonConverter with schemas, as in Kafka's distribution.
	Settings   []string
	Connectors []Connector
	// Measured runs Java as in production, instead of with the options for a quick start.
	Measured bool
}

// Connector is a PostgreSQL connector that routes the rows of public.outboxevent.
type Connector struct {
	// Name names the connector and its replication slot.
	Name string
	// Database is a URL. Its server needs [PostgresSettings].
	Database string
	// Settings are lines of the connector's properties, which override those of this package. The
	// router's settings begin with "transforms.outbox.".
	Settings []string
}

// Connect is a Kafka Connect worker.
type Connect struct {
	child.Process

	// URL is the address of the REST API.
	URL string

	t          testing.TB
	connectors []Connector
	dir        string
	args       []string
}

// PostgresSettings returns the settings for logical decoding, and for a free port on loopback,
// since the JDBC driver cannot use a Unix socket.
func PostgresSettings(t testing.TB) map[string]string {
	t.Helper()
	address, err := freeport.Address()
	must(t, err)
	host, port, err := net.SplitHostPort(address)
	must(t, err)
	return map[string]string{"wal_level": "logical", "listen_addresses": host, "port": port}
}

// Start runs Kafka Connect until the test ends. It returns at once: see [Connect.AwaitStreaming].
func Start(t testing.TB, o Options) *Connect {
	t.Helper()
	installed.Program(t, "java")
	address, err := freeport.Address()
	must(t, err)
	c := &Connect{URL: "http://" + address, t: t, connectors: o.Connectors, dir: t.TempDir()}
	plugins := t.TempDir()
	must(t, os.Symlink(installed.File(t, "debezium-3.7.1.Final"), filepath.Join(plugins, "postgres")))
	worker := c.writeProperties("worker", append([]string{
		"bootstrap.servers=" + o.Kafka,
		"listeners=" + c.URL,
		"rest.advertised.host.name=127.0.0.1",
		"key.converter=org.apache.kafka.connect.json.JsonConverter",
		"value.converter=org.apache.kafka.connect.json.JsonConverter",
		"offset.storage.file.filename=" + filepath.Join(c.dir, "offsets"),
		"plugin.path=" + plugins,
		"plugin.discovery=service_load",
	}, o.Settings...))

	c.args = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"}
	if o.Measured { // as in Kafka's kafka-run-class.sh
		c.args = []string{"-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent"}
	}
	c.args = append(c.args, "-Xms256M", "-Xmx2G", "-Dlog4j2.level=WARN", "-cp", filepath.Join(installed.File(t, "connect-4.4.0"), "*"),
		"org.apache.kafka.connect.cli.ConnectStandalone", worker)
	for _, connector := range o.Connectors {
		c.args = append(c.args, c.writeProperties("connector-"+connector.Name, connector.properties(t)))
	}
	t.Cleanup(func() {
		c.Kill()
		if t.Failed() {
			log := c.Log()
			t.Logf("Kafka Connect's log ends:\n%s", log[max(0, len(log)-5000):])
		}
	})
	c.Start()
	return c
}

func (c Connector) properties(t testing.TB) []string {
	db, err := pgx.ParseConfig(c.Database)
	must(t, err)
	if filepath.IsAbs(db.Host) {
		db.Host = "127.0.0.1"
	}
	return append([]string{
		"name=" + c.Name,
		"slot.name=" + c.Name,
		"topic.prefix=" + c.Name,
		"connector.class=io.debezium.connector.postgresql.PostgresConnector",
		"plugin.name=pgoutput",
		"database.hostname=" + db.Host,
		fmt.Sprint("database.port=", db.Port),
		"database.user=" + db.User,
		"database.password=" + cmp.Or(db.Password, "unused"),
		"database.dbname=" + db.Database,
		"table.include.list=public.outboxevent",
		"transforms=outbox",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter",
	}, c.Settings...)
}

func (c *Connect) writeProperties(name string, lines []string) string {
	file := filepath.Join(c.dir, name+".properties")
	must(c.t, os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600))
	return file
}

// Start starts a stopped worker with its offsets, and returns at once.
func (c *Connect) Start() {
	must(c.t, c.Launch(exec.Command("java", c.args...), filepath.Join(c.dir, "log")))
}

// AwaitStreaming waits until each connector has finished its snapshot and reads its slot.
func (c *Connect) AwaitStreaming() {
	timeout := time.After(5 * time.Minute)
	for _, connector := range c.connectors {
		for !connector.streams(c.t) {
			select {
			case <-time.After(200 * time.Millisecond):
			case <-c.Exited():
				c.t.Fatal("Kafka Connect has exited")
			case <-timeout:
				c.t.Fatalf("the connector %s does not read its slot", connector.Name)
			}
		}
	}
}

func (c Connector) streams(t testing.TB) (streams bool) {
	conn, err := pgx.Connect(t.Context(), c.Database)
	must(t, err)
	defer conn.Close(t.Context())
	must(t, conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
		WHERE slot_name = $1 AND state = 'streaming')`, c.Name).Scan(&streams))
	return streams
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
