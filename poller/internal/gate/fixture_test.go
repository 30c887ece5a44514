package gate_test

import (
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/gate"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// publish takes the gate at once, as a transaction does that is committing.
const publish = "SELECT events.publish('order', 1, 'Placed'); SET CONSTRAINTS ALL IMMEDIATE"

// steppedGate is a running gate that pauses at each step that others can see, until the test
// expects the next one. The steps are:
//
//	open, closing, closed, lost   it calls onChange in this state
//	wake, connect                 it calls this function
//	gate_lost, gate_recovered     it logs this event
//	wait 200ms, wait 800ms        it is about to wait this long for the lock
//	idle                          it reads from its connection without a statement
type steppedGate struct {
	*gate.Gate
	pgtest.Faults
	t          *testing.T
	db         *pgtest.DB
	stop       context.CancelFunc
	conn       *pgx.Conn // the gate's latest connection
	connectErr error     // keeps the gate from connecting

	steps  chan string
	resume chan struct{}
	busy   bool // conn is logging in, or runs a statement

	publisher *pgx.Conn
	notified  map[uint32]bool // the sessions whose NOTIFY publisher has received
}

// startGate returns a gate that is about to connect.
func startGate(t *testing.T) *steppedGate {
	g := &steppedGate{t: t, db: pgtest.Database(t), steps: make(chan string), resume: make(chan struct{}, 1)}
	g.db.Exec(t, `INSERT INTO events.outbox_group (name, number) VALUES ('billing', 1);
		ALTER FUNCTION events.outbox_close_gate() SET lock_timeout = '5ms'`) // It shortens the waits.
	g.connectPublisher()

	names := map[gate.State]string{gate.Open: "open", gate.Closing: "closing", gate.Closed: "closed", gate.Lost: "lost"}
	log := zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, name string) { g.pauseAt(name) }))
	g.Gate = gate.New(g.connect, func() { g.pauseAt("wake") }, func() { g.pauseAt(names[g.State()]) }, log)
	ctx, stop := context.WithCancel(t.Context())
	g.stop = stop
	var running sync.WaitGroup
	g.Start(ctx, &running)
	t.Cleanup(running.Wait)
	<-g.steps
	return g
}

func (g *steppedGate) pauseAt(step string) {
	select {
	case g.steps <- step:
	case <-g.t.Context().Done():
	}
	select {
	case <-g.resume:
	case <-g.t.Context().Done():
	}
}

// expect lets the gate take steps, and leaves it paused at the last one.
func (g *steppedGate) expect(why string, steps ...string) {
	g.t.Helper()
	for i, want := range steps {
		g.resume <- struct{}{}
		got := "nothing"
		select {
		case got = <-g.steps:
		case <-time.After(30 * time.Second):
		}
		if got != want {
			g.t.Fatalf("step %d = %s, want the steps %q: %s", i+1, got, steps, why)
		}
	}
}

// expectToClose expects the gate to get the lock at once.
func (g *steppedGate) expectToClose(why string) {
	g.t.Helper()
	g.expect(why, "closing", "wait 200ms", "closed", "wake", "idle")
	g.expectNotify(true, "the gate is closed")
}

// expectNotify publishes an event, and checks whether that sends a NOTIFY.
func (g *steppedGate) expectNotify(want bool, why string) {
	g.t.Helper()
	pid := g.publisher.PgConn().PID()
	delete(g.notified, pid)
	g.exec(g.publisher, publish)
	g.exec(g.publisher, "SELECT") // Pending notifications arrive before this response.
	if g.notified[pid] != want {
		g.t.Fatalf("a publisher notifies = %t, want %t: %s", !want, want, why)
	}
}

func (g *steppedGate) exec(conn *pgx.Conn, sql string) {
	g.t.Helper()
	_, err := conn.Exec(g.t.Context(), sql)
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *steppedGate) connectPublisher() {
	g.notified = make(map[uint32]bool)
	config := g.db.Pool.Config().ConnConfig
	config.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) { g.notified[n.PID] = true }
	conn, err := pgx.ConnectConfig(g.t.Context(), config)
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	g.publisher = conn
	g.exec(conn, "LISTEN "+pgnames.WakeChannel)
}

func (g *steppedGate) connect(ctx context.Context) (_ *pgx.Conn, err error) {
	g.pauseAt("connect")
	if g.connectErr != nil {
		return nil, g.connectErr
	}
	config := g.db.Pool.Config().ConnConfig
	config.Tracer = g
	config.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend { return pgproto3.NewFrontend(idleReader{r, g}, w) }
	g.busy = true
	g.conn, err = pgx.ConnectConfig(ctx, config)
	g.busy = false
	return g.conn, err
}

func (g *steppedGate) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	g.busy = true
	if data.SQL == eventsdb.CloseGate {
		attempts := data.Args[1].(int32)
		g.pauseAt(fmt.Sprintf("wait %dms", 200*attempts))
	}
	// The statement's timeout must not expire during a pause.
	return g.Faults.TraceQueryStart(context.WithoutCancel(ctx), conn, data)
}

func (g *steppedGate) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	g.busy = false
}

// idleReader reports the step "idle".
type idleReader struct {
	io.Reader
	gate *steppedGate
}

func (r idleReader) Read(p []byte) (int, error) {
	if !r.gate.busy {
		r.gate.pauseAt("idle")
	}
	return r.Reader.Read(p)
}
