package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"
)

const (
	turnDatabase   = "relay"
	turnPartitions = 6
	// stepTimeout is how long a step waits for its events, after the last one was due.
	stepTimeout = 3 * time.Minute
)

// turn gives one relay a new database and a new topic. So no relay reads the WAL of another, and
// all rounds begin alike.
type turn struct {
	*relayBed
	b             *testing.B
	relay         relay
	aggregateType string // names the topic
	statement     string
	sessions      []*pgx.Conn
	consumer      *kgo.Client
}

func (bed *relayBed) newTurn(b *testing.B, r relay) *turn {
	t := &turn{relayBed: bed, b: b, relay: r, aggregateType: rand.Text()[:8]}
	t.exec(t.admin, "CREATE DATABASE "+turnDatabase)
	for range loadSessions {
		t.sessions = append(t.sessions, bed.connect(b, turnDatabase))
	}
	t.statement = r.prepare(t)
	t.subscribe()
	return t
}

// subscribe creates the topic. A probe in each partition shows that the consumer reads it.
func (t *turn) subscribe() {
	ctx, cancel := context.WithTimeout(t.b.Context(), stepTimeout)
	defer cancel()
	topic := "outbox.event." + t.aggregateType
	_, err := t.kafka.Admin.CreateTopic(ctx, turnPartitions, 1, nil, topic)
	must(t.b, err)
	t.consumer, err = kgo.NewClient(kgo.SeedBrokers(t.kafka.Address()), kgo.ConsumeTopics(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.UnknownTopicRetries(-1))
	must(t.b, err)
	t.b.Cleanup(t.consumer.Close)
	for partition := range int32(turnPartitions) {
		must(t.b, t.consumer.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: partition}).FirstErr())
	}
	consume(ctx, t.b, t.consumer, turnPartitions)
}

func (t *turn) end() {
	t.relay.stop(t)
	t.relay.park(t)
	t.consumer.Close()
	t.exec(t.admin, "DROP DATABASE "+turnDatabase+" WITH (FORCE)") // also drops its slot
	flushDisks()
}

// deliverFirst publishes one event and starts the relay. It returns the time until the event came.
func (t *turn) deliverFirst() time.Duration {
	l := t.backlog(1)
	start := time.Now()
	t.relay.start(t)
	t.receive(l)
	t.relay.settle(t)
	return l.arrived[0].Sub(start)
}

// drain publishes events while the relay is stopped. The cost is that of their delivery alone.
func (t *turn) drain(events int) (*load, cost) {
	t.relay.stop(t)
	l := t.backlog(events)
	t.relay.start(t)
	spent := t.measure("drain", events, func() { t.receive(l) })
	flushDisks()
	return l, spent
}

func (t *turn) backlog(events int) *load {
	l := newLoad(t.statement, t.aggregateType, events)
	group, ctx := errgroup.WithContext(t.b.Context())
	for session, conn := range t.sessions {
		group.Go(func() error { return l.publishBacklog(ctx, conn, session) })
	}
	must(t.b, group.Wait())
	return l
}

func (t *turn) receive(l *load) {
	ctx, cancel := context.WithTimeout(t.b.Context(), stepTimeout)
	defer cancel()
	must(t.b, l.receive(ctx, t.consumer))
}

// steady publishes rate events a second. The cost includes that of publishing.
func (t *turn) steady(rate, events int) (*load, cost) {
	l := newLoad(t.statement, t.aggregateType, events)
	slot := time.Second / time.Duration(rate)
	ctx, cancel := context.WithTimeout(t.b.Context(), time.Duration(events)*slot+stepTimeout)
	defer cancel()
	return l, t.measure(fmt.Sprint("at", rate), events, func() {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { return l.receive(ctx, t.consumer) })
		start := time.Now()
		for session, conn := range t.sessions {
			group.Go(func() error { return l.publishSteadily(ctx, conn, session, start, slot) })
		}
		must(t.b, group.Wait())
	})
}

// cost holds what a step took for each event, and the relay's resident size at its end.
type cost struct {
	relayCPU, serverCPU, brokerCPU time.Duration
	walBytes, residentMiB          float64
}

// measure runs a step, and waits until the relay has done all of its work for those events.
func (t *turn) measure(name string, events int, step func()) cost {
	if r, ours := t.relay.(*outboxRelay); ours && r.profiled {
		r.profileTo(t.b, fromRoot(t.b, *profile+"."+name+".prof"))
		defer r.profileTo(t.b, "")
	}
	before := t.totals()
	step()
	t.relay.settle(t)
	after := t.totals()
	return cost{
		relayCPU:    (after.relayCPU - before.relayCPU) / time.Duration(events),
		serverCPU:   (after.serverCPU - before.serverCPU) / time.Duration(events),
		brokerCPU:   (after.brokerCPU - before.brokerCPU) / time.Duration(events),
		walBytes:    (after.walBytes - before.walBytes) / float64(events),
		residentMiB: after.residentMiB,
	}
}

// totals returns the cost of everything since the processes started.
func (t *turn) totals() cost {
	process := stat(t.b, t.relay.pid())
	c := cost{
		relayCPU: process.cpu, residentMiB: process.residentMiB,
		serverCPU: cpuWithChildren(t.b, t.postmaster), brokerCPU: stat(t.b, t.kafka.Brokers[0].PID()).cpu,
	}
	must(t.b, t.admin.QueryRow(t.b.Context(), "SELECT (pg_current_wal_insert_lsn() - '0/0')::float8").Scan(&c.walBytes))
	return c
}

func (t *turn) exec(conn *pgx.Conn, sql string) {
	t.b.Helper()
	_, err := conn.Exec(t.b.Context(), sql)
	must(t.b, err)
}

// await waits until a query returns true. It asks rarely, because that counts as the server's work.
func (t *turn) await(sql string) {
	t.b.Helper()
	ctx, cancel := context.WithTimeout(t.b.Context(), stepTimeout)
	defer cancel()
	for {
		var done bool
		must(t.b, t.sessions[0].QueryRow(ctx, sql).Scan(&done))
		if done {
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// relay is a program that moves events from a turn's database to Kafka.
type relay interface {
	// prepare creates the relay's tables, and returns the statement that publishes into them.
	prepare(*turn) string
	// start begins or resumes the delivery, and returns at once.
	start(*turn)
	// settle waits until the relay has no work left, and watches for new events.
	settle(*turn)
	stop(*turn)
	// park makes a stopped relay forget the database, and use no CPU until its next start.
	park(*turn)
	pid() int
}
