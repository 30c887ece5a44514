package bench

import (
	"context"
	"flag"
	"fmt"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/benchserver"
	"github.com/outbox/outbox/sink/brokertest/debezium"
	"github.com/outbox/outbox/sink/brokertest/kraft"
)

var (
	relayList = flag.String("relays", "", "Debezium: the columns, of outbox, debezium, tuned and NAME=BINARY; empty: the first three")
	rounds    = flag.Int("rounds", 3, "Debezium: how often each relay is measured")
	scale     = flag.Float64("scale", 1, "Debezium: a factor for the length of each step")
	profile   = flag.String("relay-profile", "", "Debezium: write CPU profiles of the relay outbox to files with this prefix")
)

// BenchmarkDebezium compares `outbox run` with Debezium's outbox event router.
func BenchmarkDebezium(b *testing.B) {
	skipIfShort(b)
	if runtime.GOOS != "linux" {
		b.Skip("CPU time and memory are read from Linux's /proc")
	}
	if *rounds < 1 || *scale <= 0 {
		b.Fatal("-rounds and -scale must be positive")
	}
	columns := parseColumns(b, *relayList)
	bed := startRelayBed(b)
	warmKafka(b, bed.kafka.Address(), time.Duration(scaled(15))*time.Second)
	for _, c := range columns {
		c.warm = c.newRelay(b)
		if c.isDebezium() {
			bed.warmUp(b, c)
		}
	}
	for round := range *rounds {
		for i := range columns {
			c := columns[(round+i)%len(columns)] // Each round begins with another relay.
			b.Run(fmt.Sprintf("round=%d/relay=%s", round+1, c.name), func(b *testing.B) {
				bed.measureStart(b, c)
				bed.measureDelivery(b, c)
				b.ReportMetric(0, "ns/op")
			})
			if b.Failed() {
				return
			}
		}
	}
	fmt.Printf("\n%s\nMedians of %d rounds. Every event arrived, in order.\n\n%s\n", bed.environment, *rounds, relayTable(columns))
}

// scaled applies -scale to a count.
func scaled(n int) int { return max(2, int(float64(n)**scale)) }

// relayBed holds the servers that all relays share.
type relayBed struct {
	kafka       *kraft.Cluster
	postgres    string // host:port
	postmaster  int
	admin       *pgx.Conn
	environment string
}

func startRelayBed(b *testing.B) *relayBed {
	b.Helper()
	bed := &relayBed{kafka: kraft.Start(b, kraft.Options{Measured: true, Settings: []string{"authorizer.class.name="}})}

	b.Setenv(benchserver.Variable, "") // Only a private server's CPU time and WAL can be attributed.
	settings := debezium.PostgresSettings(b)
	postgres := &server{Server: benchserver.Server{NoVacuum: true, Settings: settings}}
	b.Cleanup(func() { must(b, postgres.Close()) })
	facts, err := postgres.open(b).Environment(b.Context(), "")
	must(b, err)
	for _, f := range facts {
		if f.Value != "" {
			bed.environment += f.Name + ": " + f.Value + "\n"
		}
	}
	bed.postgres = net.JoinHostPort(settings["listen_addresses"], settings["port"])
	bed.admin = bed.connect(b, "postgres")
	bed.postmaster = stat(b, int(bed.admin.PgConn().PID())).parent
	return bed
}

// url returns the address of a database. All relays use TCP, because Debezium must.
func (bed *relayBed) url(database string) string {
	return "postgres://postgres@" + bed.postgres + "/" + database + "?sslmode=disable"
}

func (bed *relayBed) connect(b *testing.B, database string) *pgx.Conn {
	b.Helper()
	conn, err := pgx.Connect(b.Context(), bed.url(database))
	must(b, err)
	b.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// warmUp lets a JVM compile the code for a backlog and for single events.
func (bed *relayBed) warmUp(b *testing.B, c *column) {
	t := bed.newTurn(b, c.warm)
	t.deliverFirst()
	t.steady(1000, scaled(5000))
	t.drain(scaled(50_000))
	t.steady(1000, scaled(15_000))
	t.end()
}

// measureStart times a new process, until an event that waited for it has reached the consumer.
func (bed *relayBed) measureStart(b *testing.B, c *column) {
	t := bed.newTurn(b, c.newRelay(b))
	c.record(b, "start-s", t.deliverFirst().Seconds())
	t.end()
}

func (bed *relayBed) measureDelivery(b *testing.B, c *column) {
	t := bed.newTurn(b, c.warm)
	t.deliverFirst()
	t.steady(1000, scaled(500)) // Debezium now has an offset in the WAL to resume from.

	l, cost := t.drain(scaled(50_000))
	c.record(b, "drain-events/s", perSecond(l.arrived))
	c.recordCost(b, "drain", cost)

	t.steady(1000, scaled(2000)) // warms the new sessions for single events
	for _, step := range []struct{ rate, events int }{{10, 150}, {500, 5000}} {
		l, cost := t.steady(step.rate, scaled(step.events))
		name := fmt.Sprint("at", step.rate)
		c.record(b, name+"-p50-ms", l.latency(50))
		c.record(b, name+"-p99-ms", l.latency(99))
		c.record(b, name+"-sent/s", perSecond(l.sent))
		c.recordCost(b, name, cost)
	}
	t.end()
}
