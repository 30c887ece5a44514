package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

// statementCounter is a pgx tracer that counts statements by their sqlc names.
type statementCounter struct {
	mu     sync.Mutex
	since  time.Time
	counts map[string]int
}

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	name, _, _ := strings.Cut(strings.TrimPrefix(data.SQL, "-- name: "), " ")
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[name]++
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (c *statementCounter) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since = time.Now()
	c.counts = make(map[string]int)
}

func (c *statementCounter) snapshot() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

// quota limits a statement: so many senders may each run it once per interval, and all together
// may run it perEvent more times for each event.
type quota struct {
	senders  int
	interval time.Duration
	perEvent int
}

// check returns an error if a statement has exceeded its quota, or has none. A slow machine
// only lowers the counts.
func (c *statementCounter) check(budget map[string]quota, events int) error {
	counts := c.snapshot()
	for name, count := range counts {
		a := budget[name]
		limit := a.perEvent * events
		if a.senders > 0 {
			limit += a.senders * (1 + int(time.Since(c.since)/a.interval))
		}
		if count > limit {
			return fmt.Errorf("%s ran %d times in %s, want at most %d; all statements: %v", name, count, time.Since(c.since), limit, counts)
		}
	}
	return nil
}

// checkEmpty returns an error if a prepared statement has returned rows. The meter may have been
// reset between some requests and their responses.
func checkEmpty(got traffic.Reading, statement string) error {
	const emptyResponse = 25 // bytes
	if c := got.Statements[statement]; c.Bytes > emptyResponse*(c.Runs+1) {
		return fmt.Errorf("%s returns rows, want none while nothing changes:\n%s", statement, got)
	}
	return nil
}

// TestStatementBudget lists every statement that workers repeat, idle and for each event. A group's
// periodic work must be done once, whatever the number of its replicas. TestStatementBudgetInBytes
// adds the states in which events wait.
func TestStatementBudget(t *testing.T) {
	withoutPooler(t, "the pool's tracer does not see the sessions of ListenURL")
	t.Parallel()
	const (
		groups   = 2
		replicas = 3
		workers  = groups * replicas
		second   = time.Second
	)
	db := pgtest.Database(t)
	var counter statementCounter
	counter.reset()
	address, meter := db.Metered(t)
	pool := poolOf(t, address, db.Pool.Config().MaxConns, func(config *pgxpool.Config) { config.ConnConfig.Tracer = &counter })
	events, handler := collect()
	for group := range groups {
		var started []*running
		for range replicas {
			cfg := outbox.Config{Pool: pool, Group: fmt.Sprint("g", group), PollInterval: second}
			started = append(started, startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "mail", handler) }))
		}
		waitEqualParts(t, started)
	}

	idle := map[string]quota{
		"ReaderStates":    {senders: workers, interval: 600 * time.Millisecond},
		"Members":         {senders: workers, interval: 29 * second},
		"MoveDue":         {senders: groups, interval: 980 * time.Millisecond},
		"CheckCheckpoint": {senders: groups, interval: 2 * second},
		"NextToStamp":     {senders: groups, interval: 5 * second},
		"CloseGate":       {senders: groups - 1, interval: 800 * time.Millisecond},
		"SessionHere":     {senders: groups, interval: 15 * second},
		"ServerTime":      {senders: groups, interval: 15 * second},
		"RowSecurity":     {senders: groups, interval: 15 * second},
		"Obstacles":       {senders: groups, interval: 15 * second},
	}
	busy := maps.Clone(idle)
	maps.Copy(busy, map[string]quota{
		"FetchNew":             {senders: workers, interval: second, perEvent: workers},
		"Members":              {senders: workers, interval: 4 * second},
		"Settle":               {perEvent: groups},
		"Stamp":                {senders: workers, interval: 100 * time.Millisecond},
		"NextToStamp":          {senders: 2 * groups, interval: 5 * second},
		"ReadSequence":         {senders: workers, interval: 250 * time.Millisecond},
		"Sweep":                {senders: workers, interval: second},
		"CountOwners":          {senders: workers, interval: 5 * second},
		"RecordMinute":         {senders: workers, interval: 5 * second},
		"RecordRetrySchedules": {senders: workers, interval: 5 * second},
		"Publishers":           {senders: 2 * groups, interval: 5 * second},
		"Checkpoints":          {senders: groups, interval: 5 * second},
		"ScanUnmarked":         {senders: 2 * groups, interval: 5 * second},
		"SaveCheckpoints":      {senders: 2 * groups, interval: 5 * second},
	})

	// The first periods also contain statements that run only once, or that follow the last event.
	pgtest.Eventually(t, func() error {
		const published = 20
		counter.reset()
		for range published {
			publish1(t, db.Pool, newMessage("Placed"))
			for range groups {
				receive(t, events)
			}
		}
		return counter.check(busy, published)
	})
	counter.reset()
	pgtest.Eventually(t, func() error {
		err := errors.Join(counter.check(idle, 0), checkEmpty(meter.Read(), "ReaderStates"))
		if err != nil {
			counter.reset()
			meter.Reset()
			return err
		}
		if ticks := counter.snapshot()["ReaderStates"] / workers; ticks < 9 {
			return fmt.Errorf("the workers have kept the idle budget for only %d ticks", ticks)
		}
		return nil
	})
}

// A replica that is not the leader keeps only its spare connection while it is idle. It still moves
// scheduled events when the leader freezes, and takes over when the leader is killed.
func TestIdleReplica(t *testing.T) {
	withoutPooler(t, "it counts the pool's connections on the server")
	t.Parallel()
	db := pgtest.Database(t)
	proxy := db.Proxy(t)
	_, handler := collect()
	subscribe := func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "mail", handler) }
	leader := startWorker(t, outbox.Config{DatabaseURL: db.Through(t, proxy)}, subscribe)
	const options = "&application_name=replica&pool_max_conn_idle_time=1100ms&pool_health_check_period=100ms"
	replica := startWorker(t, outbox.Config{DatabaseURL: db.URL + options}, subscribe)
	waitPartitions(t, []*running{leader, replica}, "[32 32]")
	pgtest.Eventually(t, func() error {
		var open int
		err := db.Pool.QueryRow(t.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'replica'`).Scan(&open)
		if err == nil && open != 1 {
			return fmt.Errorf("the idle replica's pool has %d connections", open)
		}
		return err
	})

	proxy.Blackhole()
	defer proxy.Heal()
	db.Exec(t, `INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
		VALUES ('reminder', now(), 'order', gen_random_uuid(), 'Placed', '{}')`)
	eventually(t, db.Pool, 1, "true")
	if replica.Health().Keeper {
		t.Error("the scheduled event has waited until the frozen leader was replaced")
	}

	proxy.Cut()
	waitPartitions(t, []*running{replica}, "[64]")
	eventually(t, db.Pool, 1, isDelivered)
}

// TestIdleStatementsArePrepared watches the connection on which each statement runs.
func TestIdleStatementsArePrepared(t *testing.T) {
	withoutPooler(t, "a worker prepares nothing through a pooler")
	t.Parallel()
	db := pgtest.Database(t)
	var prepared sync.Map
	pool := poolOf(t, db.URL, 4, func(config *pgxpool.Config) {
		config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			rows, _ := conn.Query(ctx, "SELECT split_part(statement, ' ', 3) FROM pg_prepared_statements")
			names, err := pgx.CollectRows(rows, pgx.RowTo[string])
			for _, name := range names {
				prepared.Store(name, true)
			}
			return err == nil, err
		}
	})
	_, handler := collect()
	startWorker(t, outbox.Config{Pool: pool, Group: "mail"}, func(w *outbox.Worker) { w.Subscribe("Placed", "mail", handler) })
	pgtest.Eventually(t, func() error {
		for name, want := range map[string]bool{"MoveDue": true, "CheckCheckpoint": true, "NextToStamp": false} {
			if _, got := prepared.Load(name); got != want {
				return fmt.Errorf("%s is prepared: %t", name, got)
			}
		}
		return nil
	})
}
