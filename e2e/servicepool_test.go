package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// disturbance is something that happens to a service while it books payments. play starts the
// replicas, and returns once nothing keeps the payments from being booked.
type disturbance struct {
	name         string
	play         func(s *service)
	slow         bool // it outlasts the 30 seconds after which a silent replica is replaced
	everyHandler bool // behind a pooler, the handlers do not rotate
}

var disturbances = []disturbance{
	{name: "restart", play: restartServer},
	{name: "deadlock", play: deadlockTwoCalls},
	{name: "serialization failure", play: failToSerialize},
	{name: "added column", play: addColumn},
	{name: "full pool", play: fillPool},
	{name: "connection limit", play: refuseLogins},
	{name: "stop during a long call", play: stopDuringLongCall, slow: true},
	{name: "freeze", play: freezeReplica, slow: true},
	{name: "bystander", play: transferBeside, everyHandler: true},
}

func TestServicePool(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	crossPairs(t, false)
}

func TestServicePoolSlowPairs(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	crossPairs(t, true)
}

// crossPairs plays each disturbance on each kind of pool, for either the quick or the slow pairs.
// The handlers rotate, so that each of them meets every disturbance and every pool.
func crossPairs(t *testing.T, slow bool) {
	for d, disturbance := range disturbances {
		if disturbance.slow && !slow {
			continue
		}
		t.Run(disturbance.name, func(t *testing.T) {
			t.Parallel()
			server := passwordServer(t)
			var cases sync.WaitGroup // They mostly wait, so they do not count against -parallel.
			for p, pool := range servicePools {
				if (disturbance.slow || pool.slow) != slow {
					continue
				}
				var handlers []serviceHandler
				for h, handler := range serviceHandlers {
					if h == (d+p)%len(serviceHandlers) || disturbance.everyHandler && (pool.name == "PgBouncer" || *behindPooler) {
						handlers = append(handlers, handler.variants()...)
					}
				}
				for _, handler := range handlers {
					cases.Go(func() {
						t.Run(pool.name+"/"+handler.name, func(t *testing.T) {
							server := server
							if disturbance.name == "restart" {
								server = passwordServer(t)
							}
							s := newService(t, server, pool, handler)
							s.single = p%2 == 1
							disturbance.play(s)
							s.check()
						})
					})
				}
			}
			cases.Wait()
		})
	}
}

// holdFirstCalls makes the first call for each event wait inside its transaction.
func (s *service) holdFirstCalls() *blocker {
	b := newBlocker()
	s.during = func(_ context.Context, _ execFunc, _ *outbox.Event, call int) error {
		if call > 1 {
			return nil
		}
		return b.block()
	}
	return b
}

// untimed suspends the handler's timeout for the rest of a call that has begun its transaction. A
// disturbance with a short timeout would otherwise also test how fast the machine commits.
func untimed(ctx context.Context, _ execFunc, _ *outbox.Event, _ int) error {
	timeout.Suspend(ctx)
	return nil
}

func restartServer(s *service) {
	held := s.holdFirstCalls()
	defer held.release()
	s.start()
	s.pay(2)
	s.pay(2)
	held.await(s.t, 2)
	err := s.server.Restart(s.t.Context(), temppg.Fast)
	if err != nil {
		s.t.Fatal(err)
	}
	s.db.Pool.Reset()
}

func deadlockTwoCalls(s *service) {
	both := newBlocker()
	defer both.release()
	s.during = func(ctx context.Context, exec execFunc, e *outbox.Event, _ int) error {
		err := exec(ctx, lockAccount, e.ID%2)
		if err != nil {
			return err
		}
		_ = both.block()
		return exec(ctx, lockAccount, 1-e.ID%2)
	}
	s.start()
	s.pay(2)
	both.await(s.t, 2)
}

func failToSerialize(s *service) {
	s.during = func(ctx context.Context, exec execFunc, _ *outbox.Event, call int) error {
		if call > 2 {
			return nil
		}
		return exec(ctx, "DO 'BEGIN RAISE serialization_failure; END'")
	}
	s.start()
	s.pay(4)
}

func addColumn(s *service) {
	s.during = func(ctx context.Context, exec execFunc, _ *outbox.Event, _ int) error {
		err := exec(ctx, "SELECT * FROM public.account WHERE id = $1", 0)
		if err != nil {
			return err
		}
		return exec(ctx, "SELECT * FROM public.account WHERE id > $1", 0)
	}
	s.start()
	s.pay(4)
	s.awaitBooked()
	s.db.Exec(s.t, "ALTER TABLE account ADD note text")
	s.pay(4)
}

// fillPool lets the service take all connections at the worst moment, when a call has just begun,
// and keep them beyond that call's deadline.
func fillPool(s *service) {
	s.timeout = 3 * time.Second
	s.during = untimed
	begun := newBlocker()
	defer begun.release()
	s.before = func() { _ = begun.block() }
	r := s.start()
	s.pay(1)
	begun.await(s.t, 1)
	release := occupy(s.t, r.pool)
	defer release()
	deadline := time.After(s.timeout)
	begun.release()

	s.db.Exec(s.t, "SELECT events.schedule('reminder', now(), 'page', '1', 'Viewed', '{}')")
	eventually(s.t, s.db.Pool, 1, "event_type = 'Viewed' AND published_at IS NOT NULL")
	<-deadline
	if failed := s.failedCalls.Load(); s.handler.managed && failed > 0 {
		s.t.Errorf("%d calls have failed, want 0: a call keeps its place in the queue for a connection", failed)
	}
}

// refuseLogins reaches the connection limit when the service's pool has closed its connections.
func refuseLogins(s *service) {
	r := s.start()
	s.db.Exec(s.t, "ALTER ROLE "+s.login+" CONNECTION LIMIT 0")
	defer s.db.Exec(s.t, "ALTER ROLE "+s.login+" CONNECTION LIMIT -1")
	r.pool.Reset()
	if s.handler.shared { // On a slow machine it can time out, which closes a pooler's last session.
		s.view()
		s.awaitBooked()
		s.pay(4)
	} else {
		s.pay(4)
		s.view()
	}
	eventually(s.t, s.db.Pool, 1, "event_type = 'Viewed' AND published_at IS NOT NULL")
	s.await("a call to end", func() bool { return s.endedCalls.Load() > 0 })
}

func stopDuringLongCall(s *service) {
	const longCall = 40 * time.Second // A standby checks for silent replicas every five seconds.
	held := s.holdFirstCalls()
	defer held.release()
	old := s.start()
	s.pay(1)
	held.await(s.t, 1)
	s.start()
	var stopped sync.WaitGroup
	stopped.Go(func() { _ = old.stop() }) // The cleanup reports the error.

	calling, cancel := context.WithTimeout(s.t.Context(), longCall)
	defer cancel()
	for pause.For(calling, time.Second) == nil {
		s.view() // Ordinary traffic wakes the stopping worker.
	}
	overview, err := status.Look(s.t.Context(), s.db.Pool)
	if err != nil {
		s.t.Fatalf("read the status: %v", err)
	}
	problems := fmt.Sprintf("%+v", overview.Problems)
	if len(overview.Problems) != 1 {
		s.t.Errorf("the problems are %s, want only a stopping worker", problems)
	}
	for _, want := range []string{"is stopping", "1 call"} {
		if !strings.Contains(problems, want) {
			s.t.Errorf("the problems are %s, want %q in them: the worker waits for its long call", problems, want)
		}
	}
	awaitLog(s.t, old.running, `"stopping"`)
	held.release()
	stopped.Wait()
	if overlaps := s.overlaps.Load(); overlaps > 0 {
		s.t.Errorf("%d calls began while the same event was being handled, want 0: a stopping worker keeps its events",
			overlaps)
	}
}

// freezeReplica cuts a replica off inside its transactions. The server sees open connections that
// carry nothing, as it does when a process is frozen.
func freezeReplica(s *service) {
	s.timeout = 10 * time.Second
	held := newBlocker()
	defer held.release()
	s.during = func(ctx context.Context, exec execFunc, e *outbox.Event, call int) error {
		if call > 1 || e.ID > 2 { // Only the successor gets to the second round of payments.
			return untimed(ctx, exec, e, call)
		}
		return held.block()
	}
	frozen := s.start()
	s.pay(2)
	held.await(s.t, 2)
	for _, network := range frozen.networks {
		network.Blackhole()
		defer network.Heal()
	}
	s.start()
	s.awaitBooked()
}

func TestClosedPoolEndsRun(t *testing.T) {
	t.Parallel()
	pool := poolOf(t, pgtest.Database(t).URL, 4)
	w, err := outbox.NewWorker(configure(t, outbox.Config{Pool: pool}))
	if err != nil {
		t.Fatal(err)
	}
	subscribeByName("test")(w)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	go func() {
		select {
		case <-w.Ready():
			pool.Close()
		case <-ctx.Done():
		}
	}()
	err = w.Run(ctx)
	if err == nil || !strings.Contains(err.Error(), "Config.Pool was closed") {
		t.Errorf("Run returned %v", err)
	}
}

func TestStricterIsolationIsRefused(t *testing.T) {
	t.Parallel()
	const cure = "default_transaction_isolation='read committed'"
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE effect (event BIGINT)")
	backlog(t, db, "Paid", 5)
	db.SetDefaults(t, "default_transaction_isolation = serializable")
	atLevel := func(level string) *pgxpool.Pool {
		return directPoolOf(t, db.URL+"&default_transaction_isolation="+level, 4)
	}
	newWorker := func(h outbox.Handler) *outbox.Worker {
		w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL}))
		expect.NoError(t, err)
		expect.NoError(t, w.Subscribe("Paid", "ledger", h, outbox.Transactional()))
		return w
	}

	for _, pool := range []*pgxpool.Pool{directPoolOf(t, db.URL, 4), atLevel("repeatable%20read")} {
		handlers := transactionalHandlers(t, pool)
		shared := outbox.TypedTxBatch(pool, func(context.Context, pgx.Tx, *outbox.Event, any) error { return nil })
		for _, h := range []outbox.Handler{handlers["pgx"], handlers["sql"], handlers["custom"], shared} {
			w := newWorker(h)
			expect.Error(t, w.DryRun(t.Context()), cure)
			_, err := w.Drain(t.Context())
			expect.Error(t, err, cure)
			expect.Error(t, w.Run(t.Context()), cure)
		}
	}
	expect.NoError(t, compareRows(t, db.Pool, "effect", 0, "true"))

	cured := transactionalHandlers(t, atLevel("read%20committed"))
	for _, kind := range []string{"pgx", "sql", "custom"} {
		drained, err := newWorker(cured[kind]).Drain(t.Context())
		expect.NoError(t, err)
		expect.Equal(t, kind+": delivered events", drained.Delivered, 5)
		backlog(t, db, "Paid", 5)
	}

	// A handler that asks for READ COMMITTED itself needs no other pool.
	strict := directPoolOf(t, db.URL, 4)
	declaring := outbox.TypedTx(readCommitted{strict}, func(context.Context, pgx.Tx, *outbox.Event, any) error { return nil })
	for kind, h := range map[string]outbox.Handler{"Begin": declaring, "Complete": transactionalHandlers(t, strict)["own"]} {
		drained, err := newWorker(h).Drain(t.Context())
		expect.NoError(t, err)
		expect.Equal(t, kind+": delivered events", drained.Delivered, 5)
		backlog(t, db, "Paid", 5)
	}
}

type readCommitted struct{ pool *pgxpool.Pool }

func (r readCommitted) Begin(ctx context.Context) (pgx.Tx, error) {
	return r.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
}

// A call whose middleware has begun is finished in a clean stop, and not repeated afterwards.
func TestStopDuringMiddleware(t *testing.T) {
	t.Parallel()
	s := newService(t, passwordServer(t), servicePools[0], serviceHandlers[1])
	begun := newBlocker()
	defer begun.release()
	s.before = func() { _ = begun.block() }
	r := s.start()
	s.pay(1)
	begun.await(t, 1)
	go func() { _ = r.stop() }() // The cleanup reports the error.
	awaitLog(t, r.running, `"stopping"`)
	begun.release()
	s.check()
}
