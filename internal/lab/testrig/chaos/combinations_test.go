//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
)

// Each test here sets up one combination that TestChaos reaches only by chance.

var (
	errFailed = errors.New("500 Internal Server Error")
	errAway   = outbox.Unavailable(errors.New("connection refused"))
)

// overtake makes the subscriber fast fail, recover, and then get ahead of the stalled subscriber
// slow.
func overtake(s scene, aggregates, steps int) (w worker, fast, slow *subscriber, release func()) {
	fast = subscribe("fast", "*")
	slow = subscribe("slow", "*")
	fast.fails(errFailed)
	w = s.start(outbox.Config{}, fast, slow)
	s.publish("A", aggregates, 1, 1)
	s.expect(slow, aggregates, 1)
	s.awaitStatus("all failures", func(o *status.Overview) bool { return o.Retrying == int64(aggregates) })
	release = s.stall(slow)
	s.publish("A", aggregates, 2, steps)
	s.awaitCalls(slow, aggregates)
	s.mend(fast)
	s.expect(fast, aggregates, upTo(steps)...)
	return w, fast, slow, release
}

func TestReplicaJoinsAfterOvertaking(t *testing.T) {
	inGroups(t, func(s scene) {
		first, fast, slow, release := overtake(s, 20, 6)
		second := s.start(outbox.Config{}, fast, slow)
		s.await("the first partitions to move", func() bool { return second.Health().Partitions > 0 })
		release()
		s.awaitShares(first, second)
		s.publish("A", 20, 7, 7)
		s.expect(fast, 20, upTo(7)...)
		s.expect(slow, 20, upTo(7)...)
	})
}

func TestCleanStopAfterOvertaking(t *testing.T) {
	inGroups(t, func(s scene) {
		w, fast, slow, release := overtake(s, 5, 100)
		w.interrupt()
		release()
		w.stop()
		s.start(outbox.Config{}, fast, slow)
		s.publish("A", 5, 101, 101)
		s.expect(fast, 5, upTo(101)...)
		s.expect(slow, 5, upTo(101)...)
	})
}

// beforeCommit is a tracer that is called when a transaction has all its locks.
type beforeCommit func()

func (f beforeCommit) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.EqualFold(q.SQL, "commit") {
		f()
	}
	return ctx
}

func (beforeCommit) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestFrozenReplicaStopsNoOther(t *testing.T) {
	inGroups(t, func(s scene) {
		var cold, frozen atomic.Bool
		freeze := func() {
			if cold.Load() {
				frozen.Store(true)
				<-s.Context().Done()
			}
		}
		config, err := pgxpool.ParseConfig(s.db.URL)
		s.must(err)
		config.ConnConfig.Tracer = beforeCommit(freeze)
		pool, err := pgxpool.NewWithConfig(s.Context(), config)
		s.must(err)
		s.Cleanup(pool.Close)

		// One replica freezes while it writes a failure, or just after that if it needs no COMMIT.
		freezing := subscribe("flaky", "*")
		freezing.answers(func(context.Context, *outbox.Event) error { cold.Store(true); return errFailed })
		healthy := subscribe("healthy", "*")
		flaky := subscribe("flaky", "*")
		flaky.answers(func(_ context.Context, e *outbox.Event) error {
			if e.Attempt == 1 {
				return errFailed
			}
			return nil
		})
		var failedWrites atomic.Int64
		settled := func(b outbox.SettledBatch) {
			if b.Err != nil && failedWrites.Add(1) == 3 { // one can time out on a busy machine
				s.Errorf("3 writes of the other replica have failed (%v), want at most 2: a frozen replica holds no row lock", b.Err)
			}
		}
		s.awaitShares(
			s.start(outbox.Config{Retry: outbox.Ladder(time.Millisecond), Observer: outbox.Observer{Settled: settled}}, healthy, flaky),
			s.start(outbox.Config{Pool: pool, Observer: outbox.Observer{Settled: func(outbox.SettledBatch) { freeze() }}}, subscribe("healthy", "*"), freezing))
		s.publish("A", 20, 1, 1)
		s.await("the freeze", frozen.Load)
		s.publish("A", 20, 2, 3)

		var served []int
		s.await("an aggregate of the other replica", func() bool {
			healthy.mu.Lock()
			defer healthy.mu.Unlock()
			served = slices.Collect(maps.Keys(healthy.got))
			return len(served) > 0
		})
		for _, aggregate := range served {
			s.expectIn(healthy, aggregate, 1, 2, 3)
			s.expectIn(flaky, aggregate, 1, 2, 3) // each retry needs a write
		}
	})
}

func TestCleanStopKeepsOrderAcrossTypes(t *testing.T) {
	inGroups(t, func(s scene) {
		fast := subscribe("fast", "A")
		slow := subscribe("slow", "*")
		release := s.stall(slow)
		s.publish("B", 20, 1, 2)
		s.publish("A", 20, 3, 3)
		w := s.start(outbox.Config{}, fast, slow)
		s.expect(fast, 20, 3)
		s.awaitCalls(slow, 20)
		w.interrupt()
		release()
		w.stop()
		s.start(outbox.Config{}, fast, slow)
		s.expect(slow, 20, 1, 2, 3)
	})
}

func TestSlowSubscriberDelaysNoOther(t *testing.T) {
	t.Parallel()
	t.Run("of other types", func(t *testing.T) {
		inGroups(t, func(s scene) {
			fast := subscribe("fast", "A")
			slow := subscribe("slow", "B")
			s.stall(slow)
			s.start(outbox.Config{}, fast, slow)
			s.publish("B", 4000, 1, 1)
			s.awaitCalls(slow, 1)
			s.publish("A", 1, 2, 2)
			s.expect(fast, 1, 2)
		})
	})
	t.Run("after a pause", func(t *testing.T) {
		inGroups(t, func(s scene) {
			fast := subscribe("fast", "*")
			slow := subscribe("slow", "*")
			s.stall(slow)
			s.startPaused(fast, slow)
			s.publish("A", 10, 1, 600)
			s.publish("A", 11, 601, 601)
			// The worker has now fetched the last event, and has buffered as many events as fit.
			s.awaitCalls(slow, 11)
			s.resume(fast)
			s.expect(fast, 10, upTo(601)...)
		})
	})
	t.Run("after an outage", func(t *testing.T) {
		inGroups(t, func(s scene) {
			fast := subscribe("fast", "*")
			slow := subscribe("slow", "*")
			s.stall(slow)
			fast.fails(errAway)
			s.start(outbox.Config{}, fast, slow)
			s.publish("A", 10, 1, 600)
			s.awaitCalls(fast, 3)
			fast.answers(nil)
			s.expect(fast, 10, upTo(600)...)
		})
	})
	t.Run("after a failure", func(t *testing.T) {
		inGroups(t, func(s scene) { overtake(s, 5, 600) })
	})
}

func TestStrayProgramTakesNoEvents(t *testing.T) {
	inGroups(t, func(s scene) {
		a := subscribe("a", "*")
		b := subscribe("b", "*")
		debug := subscribe("debug", "*")
		debug.options = []outbox.SubscribeOption{outbox.WithUnrelatedSubscriber("a"), outbox.WithUnrelatedSubscriber("b")}
		right := s.start(outbox.Config{}, a, b)
		s.publish("A", 20, 1, 1)
		s.expect(a, 20, 1)
		s.expect(b, 20, 1)
		stray := s.start(outbox.Config{}, debug)
		right.stop()
		s.awaitShares(stray)
		s.start(outbox.Config{}, a, b)
		s.publish("A", 20, 2, 3)
		s.awaitCalls(debug, 40)
		s.awaitStatus("a problem", func(o *status.Overview) bool { return o.Verdict != status.Well })
		stray.stop()
		s.publish("A", 20, 4, 4)
		s.expect(a, 20, upTo(4)...)
		s.expect(b, 20, upTo(4)...)
	})
}

func TestRollbackKeepsEventsOfMissingSubscriber(t *testing.T) {
	inGroups(t, func(s scene) {
		a := subscribe("a", "*")
		b := subscribe("b", "*")
		w := s.startPaused(b, a)
		s.publish("A", 1, 1, 1) // b is behind in one aggregate, and not in the other
		s.expect(a, 1, 1)
		w.stop()
		w = s.start(outbox.Config{}, a)
		s.publish("A", 2, 2, 3)
		s.awaitCalls(a, 5)
		w.stop()
		s.start(outbox.Config{}, a, b)
		s.resume(b)
		s.publish("A", 2, 4, 4)
		for _, u := range []*subscriber{a, b} {
			s.expectIn(u, 0, 1, 2, 3, 4)
			s.expectIn(u, 1, 2, 3, 4)
		}
	})
}

func TestNarrowerTypesDropNothing(t *testing.T) {
	inGroups(t, func(s scene) {
		a := subscribe("a", "A")
		b := subscribe("b", "AB")
		w := s.startPaused(b, a)
		s.publish("B", 10, 1, 1)
		s.publish("A", 10, 2, 2)
		s.expect(a, 10, 2)
		w.stop()
		s.resume(b)

		b.types = "A"
		w = s.start(outbox.Config{}, a, b)
		s.expect(b, 10, 2)
		s.awaitStatus("10 waiting events", func(o *status.Overview) bool {
			return len(o.Problems) == 1 && o.Problems[0].Kind == status.ProblemAwaited && o.Problems[0].Events == 10
		})
		w.stop()

		b.types = "AB"
		s.start(outbox.Config{}, a, b)
		s.expect(b, 10, 2, 1)
	})
}

func TestReplayForSubscriberThatIsBehind(t *testing.T) {
	t.Parallel()
	const aggregates = 20
	begin := func(s scene) (w worker, a, b *subscriber) {
		a = subscribe("a", "*")
		b = subscribe("b", "*")
		w = s.start(outbox.Config{}, a, b)
		s.publish("A", aggregates, 1, 5)
		s.expect(b, aggregates, upTo(5)...)
		s.awaitStatus("all published", func(o *status.Overview) bool { return o.OldestAt == nil })
		return w, a, b
	}
	leaveBehind := func(s scene, a *subscriber) {
		s.publish("A", aggregates, 6, 8)
		s.expect(a, aggregates, upTo(8)...)
	}
	replay := func(s scene, b *subscriber) error {
		_, err := actions.Replay(s.Context(), s.db.Pool, s.stored(b), actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
		return err
	}
	t.Run("paused", func(t *testing.T) {
		inGroups(t, func(s scene) {
			w, a, b := begin(s)
			w.stop()
			s.startPaused(b, a)
			leaveBehind(s, a)
			s.must(replay(s, b))
			s.resume(b)
			s.expect(b, aggregates, append(upTo(5), upTo(8)...)...)
		})
	})
	t.Run("slow", func(t *testing.T) {
		inGroups(t, func(s scene) {
			_, a, b := begin(s)
			release := s.stall(b)
			leaveBehind(s, a)
			s.await("a refusal beside the stalled calls", func() bool { return errors.Is(replay(s, b), actions.ErrRunningCall) })
			release()
			s.must(replay(s, b))
			// Until the worker learns of the replay, it continues with 6, 7 and 8.
			for aggregate := range aggregates {
				var before int
				s.await("the replay", func() bool {
					b.mu.Lock()
					defer b.mu.Unlock()
					before = 1 + slices.Index(b.got[aggregate][1:], 1)
					return before > 0
				})
				s.expectIn(b, aggregate, append(upTo(before), upTo(8)...)...)
			}
		})
	})
}

func TestNewSubscriberInheritsNoFailure(t *testing.T) {
	inGroups(t, func(s scene) {
		a := subscribe("a", "*")
		b := subscribe("b", "*")
		a.fails(errFailed)
		w := s.start(outbox.Config{}, a)
		s.publish("A", 10, 1, 2)
		s.awaitCalls(a, 10)
		w.stop()

		s.start(outbox.Config{}, a, b)
		s.expect(b, 10, 1, 2) // The failed events are still unpublished.
		for _, p := range s.awaitStatus("10 failures", func(o *status.Overview) bool { return o.Retrying == 10 }).Problems {
			if p.Subscriber == s.stored(b) {
				s.Errorf("status says: %s", p.Title)
			}
		}
		s.mend(a)
		s.expect(a, 10, 1, 2)
	})
}

func TestCleanStopDuringFetchForPausedSubscriber(t *testing.T) {
	inGroups(t, func(s scene) {
		a := subscribe("a", "A")
		b := subscribe("b", "B")
		w := s.startPaused(a, b)
		s.publish("B", 1, 1, 1)
		s.expect(b, 1, 1)
		s.awaitStatus("all published", func(o *status.Overview) bool { return o.OldestAt == nil })
		locker := s.db.Connect(s)
		_, err := locker.Exec(s.Context(), `BEGIN; LOCK events.outbox; SELECT events.publish('order', 0, 'A', '{"N": 1}')`)
		s.must(err)
		s.await("a fetch that waits", func() (waits bool) {
			w.Wake()
			s.must(s.db.Pool.QueryRow(s.Context(), `SELECT EXISTS (SELECT FROM pg_stat_activity
				WHERE datname = current_database() AND application_name LIKE 'outbox/owner%' AND wait_event = 'relation')`).Scan(&waits))
			return waits
		})
		w.interrupt()
		_, err = locker.Exec(s.Context(), "COMMIT")
		s.must(err)
		w.stop() // without an error

		s.resume(a)
		s.start(outbox.Config{}, a, b)
		s.expect(a, 1, 1)
	})
}
