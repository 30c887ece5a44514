package e2e_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

var withdrawSeeds = flag.Uint64("withdraw-seeds", 12, "the number of seeds of TestRandomWithdrawals")

// A withdrawal stops exactly the selected deliveries, whether they are pending, held, retrying or
// replayed. The other events arrive once and in order, and so do the withdrawn ones after a retry.
// That retry brings back no delivery of a replay or resend.
func TestRandomWithdrawals(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const events = 800 // enough mistakes for more than one of an action's transactions
	for seed := range *withdrawSeeds {
		program := []string{"unnamed", "named", "named pooled"}[seed%3]
		t.Run(fmt.Sprint(seed, " ", program), func(t *testing.T) {
			t.Parallel()
			s := newWithdrawScene(t, program, seed)
			past := s.publish(events)
			s.expect(past)
			eventually(t, s.db.Pool, len(past), "published_at IS NOT NULL")

			// Some aggregates begin with a failed event, which holds the others.
			var failing []sceneEvent
			if s.chance("failures") {
				failing = s.publishFailing()
			}
			s.pause()
			fresh := slices.Concat(failing, s.publish(events))
			var again []sceneEvent
			if s.chance("past events") {
				again = past
				s.sendAgain(past)
			}

			filter := inspect.Filter{State: admin.Unpublished, EventType: "Mistake", Subscriber: s.mail}
			withdrawn := ofType(fresh, "Mistake")
			ended := ofType(again, "Mistake")
			repeated := ofType(again, "Paid")
			kept := ofType(slices.Concat(again, fresh), "Paid")
			if len(again) > 0 && s.chance("end the replay") {
				filter = inspect.Filter{State: admin.InReplay}
				withdrawn = nil
				ended = again
				repeated = nil
				kept = fresh
			}
			action := s.withdraw(filter, len(withdrawn)+len(ended))

			if s.chance("undo before the resume") {
				s.undo(action)
				if filter.State == admin.InReplay || s.chance("keep it undone") {
					s.resume()
					s.expect(slices.Concat(repeated, fresh))
					return
				}
				action = s.withdraw(filter, len(withdrawn))
			}
			s.resume()
			s.expect(kept)
			s.undo(action)
			s.expect(withdrawn)
		})
	}
}

type sceneEvent struct {
	ID        int64
	Aggregate uuid.UUID
	Type      string
}

func ofType(events []sceneEvent, eventType string) []sceneEvent {
	return slices.DeleteFunc(slices.Clone(events), func(e sceneEvent) bool { return e.Type != eventType })
}

// withdrawScene is a worker whose subscriber "mail" records its deliveries.
type withdrawScene struct {
	t          *testing.T
	db         *pgtest.DB
	random     *rand.Rand
	aggregates int
	mail       string // the subscriber's full name
	worker     *running
	start      func()
	resentUpTo int64

	mu    sync.Mutex
	fails bool
	got   []sceneEvent
}

func newWithdrawScene(t *testing.T, program string, seed uint64) *withdrawScene {
	s := &withdrawScene{t: t, db: pgtest.Database(t), random: rand.New(rand.NewPCG(seed, 1)), mail: "mail"}
	s.aggregates = []int{1, 7, 300}[s.random.IntN(3)]
	t.Log(s.aggregates, "aggregates")
	cfg := outbox.Config{DatabaseURL: s.db.URL, Group: orUnnamed(""), Retry: outbox.Ladder(never)}
	if strings.HasPrefix(program, "named") {
		cfg.Group = "shop"
		s.mail = "shop/mail"
	}
	if strings.Contains(program, "pooled") {
		cfg.Pooled = true
		cfg.PollInterval = 20 * time.Millisecond
		cfg.DegradedPollInterval = cfg.PollInterval
	}
	s.start = func() {
		s.worker = startWorker(t, cfg, func(w *outbox.Worker) {
			w.Subscribe("*", "mail", s)
			w.Subscribe("*", "other", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		})
	}
	s.start()
	return s
}

func (s *withdrawScene) Handle(_ context.Context, e *outbox.Event) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails {
		return errors.New("refused")
	}
	s.got = append(s.got, sceneEvent{e.ID, e.AggregateID, e.Type})
	return nil
}

func (s *withdrawScene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *withdrawScene) chance(of string) bool {
	chosen := s.random.IntN(2) == 0
	s.t.Log(of+":", chosen)
	return chosen
}

// publish inserts n random events.
func (s *withdrawScene) publish(n int) []sceneEvent {
	var aggregates []int
	var types []string
	for range n {
		aggregates = append(aggregates, s.random.IntN(s.aggregates))
		types = append(types, []string{"Paid", "Mistake", "Mistake"}[s.random.IntN(3)])
	}
	rows, err := s.db.Pool.Query(s.t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', md5(a::text)::uuid, t, '{"version": 1, "data": {}}' FROM unnest($1::int[], $2::text[]) e (a, t)
		RETURNING id, aggregate_id, event_type`, aggregates, types)
	s.must(err)
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[sceneEvent])
	s.must(err)
	return events
}

func (s *withdrawScene) publishFailing() []sceneEvent {
	s.setFails(true)
	defer s.setFails(false)
	events := s.publish(3)
	s.awaitNone(inspect.Filter{State: admin.Pending})
	return events
}

func (s *withdrawScene) setFails(fails bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fails = fails
}

func (s *withdrawScene) sendAgain(events []sceneEvent) {
	if s.chance("replay") {
		_, err := actions.Replay(s.t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{})
		s.must(err)
		return
	}
	var ids []int64
	for _, e := range events {
		ids = append(ids, e.ID)
	}
	s.resentUpTo = slices.Max(ids)
	_, err := actions.Resend(s.t.Context(), s.db.Pool, ids, s.mail, actions.Order{})
	s.must(err)
}

func (s *withdrawScene) pause() {
	_, err := actions.Pause(s.t.Context(), s.db.Pool, s.mail, actions.Order{})
	s.must(err)
	s.worker.waitForLog("subscriber_paused")
}

func (s *withdrawScene) resume() {
	if s.chance("restart") {
		s.must(s.worker.stop())
		s.start()
		s.worker.waitForLog("subscriber_paused")
	}
	s.must(actions.Resume(s.t.Context(), s.db.Pool, s.mail, actions.Order{}))
}

func (s *withdrawScene) withdraw(f inspect.Filter, want int) (action uuid.UUID) {
	s.t.Helper()
	parts, err := inspect.FindUndelivered(s.t.Context(), s.db.Pool, f)
	s.must(err)
	done, err := actions.Withdraw(s.t.Context(), s.db.Pool, parts, actions.WithdrawOptions{State: f.State})
	if err != nil || len(parts) != want || done.Parts != want {
		s.t.Fatalf("found %d and withdrew %d, want %d: %v", len(parts), done.Parts, want, err)
	}
	return done.Action
}

func (s *withdrawScene) undo(action uuid.UUID) {
	parts, err := inspect.FindStopped(s.t.Context(), s.db.Pool, action, inspect.Filter{})
	s.must(err)
	_, err = actions.Retry(s.t.Context(), s.db.Pool, parts.Parts(), actions.Order{})
	s.must(err)
}

func (s *withdrawScene) awaitNone(f inspect.Filter) {
	s.t.Helper()
	pgtest.Eventually(s.t, func() error {
		parts, err := inspect.FindUndelivered(s.t.Context(), s.db.Pool, f)
		s.must(err)
		if len(parts) > 0 {
			return fmt.Errorf("%d deliveries are %s, such as %v", len(parts), f.State, parts[0])
		}
		return nil
	})
}

// expect checks the deliveries since the last call, in the order of each aggregate.
func (s *withdrawScene) expect(want []sceneEvent) {
	s.t.Helper()
	s.awaitNone(inspect.Filter{State: admin.Unpublished})
	s.mu.Lock()
	defer s.mu.Unlock()
	byAggregate := func(a, b sceneEvent) int {
		if (a.ID > s.resentUpTo) != (b.ID > s.resentUpTo) { // A resend may follow newer events.
			return cmp.Compare(a.ID, b.ID)
		}
		return slices.Compare(a.Aggregate[:], b.Aggregate[:])
	}
	want = slices.SortedStableFunc(slices.Values(want), byAggregate)
	slices.SortStableFunc(s.got, byAggregate)
	for i := range min(len(want), len(s.got)) {
		if s.got[i] != want[i] {
			s.t.Fatalf("delivery %d is %v, want %v", i, s.got[i], want[i])
		}
	}
	if len(s.got) != len(want) {
		s.t.Fatalf("got %d deliveries, want %d", len(s.got), len(want))
	}
	s.got = nil
}
