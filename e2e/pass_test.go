package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// Any undelivered event can become one subscriber's dead letter. The aggregate's other events then
// arrive in order, and the event itself only after a retry. Each situation publishes the events 1
// to 4 of one aggregate, and passes event 2.
func TestPassAnyUndeliveredEvent(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	situations := map[string]func(*passScene){
		"no worker": func(s *passScene) {
			s.stop()
			s.publish()
			s.pass(2)
			s.start()
			s.expect(1, 3, 4)
		},
		"not fetched yet": func(s *passScene) {
			s.pause()
			tx, err := s.db.Connect(s.t).Begin(s.t.Context())
			s.must(err)
			_, err = tx.Exec(s.t.Context(), publishFour)
			s.must(err)
			s.passIn(tx, 2)
			s.must(tx.Commit(s.t.Context()))
			s.resume()
			s.expect(1, 3, 4)
		},
		"paused": func(s *passScene) {
			s.pause()
			s.publish()
			s.pass(2)
			s.resume()
			s.expect(1, 3, 4)
		},
		"queued": func(s *passScene) {
			s.publish()
			s.called(1)
			s.pass(2)
			s.pause() // A worker that has seen the pause has seen the pass too.
			s.results <- nil
			s.resume()
			s.expect(3, 4)
		},
		"held": func(s *passScene) {
			s.publish()
			s.fail(1)
			s.pass(2)
			s.retry(1, states.Retrying)
			s.expect(1, 3, 4)
		},
		"retrying": func(s *passScene) {
			s.publish()
			s.expect(1)
			s.fail(2)
			s.pass(2)
			s.expect(3, 4)
		},
		"after another pass": func(s *passScene) {
			s.publish()
			s.fail(1)
			s.pause()
			s.pass(1)
			s.pass(2)
			s.resume()
			s.expect(3, 4)
		},
		"hangs, then fails": func(s *passScene) {
			s.publish()
			s.expect(1)
			s.called(2)
			s.pass(2)
			s.results <- errors.New("late")
			s.expect(3, 4)
		},
		"replayed": func(s *passScene) {
			s.publish()
			s.expect(1, 2, 3, 4)
			s.replay()
			s.pass(2)
			s.start()
			s.expect(1, 3, 4)
		},
		"first of a replay": func(s *passScene) {
			s.publish()
			s.expect(1, 2, 3, 4)
			s.replay()
			s.pass(1)
			s.pass(2)
			s.start()
			s.expect(3, 4)
		},
	}
	for name, situation := range situations {
		for _, program := range passPrograms {
			t.Run(name+"/"+program, func(t *testing.T) {
				t.Parallel()
				s := newPassScene(t, program)
				situation(s)
				s.await(4, states.Published)
				s.stop()
				s.db.Exec(t, "DELETE FROM events.outbox WHERE id = 2 AND published_at IS NOT NULL")
				s.answer(delivery.Outstanding)
				s.start()
				s.db.Exec(t, "SELECT events.publish('order', 1, 'Paid', '0')")
				s.expect(5)
				s.retry(2, states.Dead)
				s.expect(2)
				s.answer(delivery.Delivered)
				pgtest.Eventually(t, func() error {
					if _, ok := s.other.Load(int64(2)); !ok {
						return errors.New("the other subscriber has not got the event")
					}
					return nil
				})
			})
		}
	}
}

// A transactional handler that commits after its event was passed takes effect once.
func TestPassBeforeLateSuccess(t *testing.T) {
	t.Parallel()
	s := newPassScene(t, "named tx")
	s.publish()
	s.expect(1)
	s.called(2)
	s.pass(2)
	s.results <- nil
	s.expect(3, 4)
	s.await(4, states.Published)
	s.await(2, states.Published) // The success has deleted the dead letter.
}

// The events of a running batch that return to the queue are read again.
func TestPassWithinBatch(t *testing.T) {
	t.Parallel()
	s := newPassScene(t, "named batch")
	s.publish()
	s.called(1)
	s.pass(2)
	s.pause()
	s.results <- errors.New("refused")
	s.retry(1, states.Retrying)
	s.resume()
	s.expect(1, 3, 4)
	s.await(2, states.Dead)
}

var passPrograms = []string{"unnamed", "named tx", "named pooled"}

// passScene is a worker whose subscriber "mail" gets the result of each call from the test.
type passScene struct {
	t       *testing.T
	db      *pgtest.DB
	program string // words that describe the worker
	group   string
	mail    string // the subscriber's full name
	worker  *running
	calls   chan *outbox.Event
	results chan error
	other   sync.Map // the ids that the second subscriber has got
}

func newPassScene(t *testing.T, program string) *passScene {
	s := &passScene{t: t, db: pgtest.Database(t), program: program, mail: "mail"}
	s.calls = make(chan *outbox.Event, 10)
	s.results = make(chan error, 1)
	if strings.HasPrefix(program, "named") {
		s.group = "shop"
		s.mail = "shop/mail"
	}
	s.start()
	return s
}

func (s *passScene) Handle(_ context.Context, e *outbox.Event) error {
	s.calls <- e
	select {
	case err := <-s.results:
		return err
	case <-s.t.Context().Done():
		return nil
	}
}

// passBatches handles a batch event by event, and fails it as a whole.
type passBatches struct{ *passScene }

func (b passBatches) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	for _, e := range events {
		if err := b.Handle(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

func (s *passScene) start() {
	var handler outbox.Handler = s
	if strings.Contains(s.program, "tx") {
		handler = outbox.TypedTx(appPool(s.t, s.db), func(ctx context.Context, _ pgx.Tx, e *outbox.Event, _ int) error { return s.Handle(ctx, e) })
	}
	if strings.Contains(s.program, "batch") {
		handler = passBatches{s}
	}
	cfg := outbox.Config{DatabaseURL: s.db.URL, Group: orUnnamed(s.group), Retry: outbox.Ladder(never)}
	if strings.Contains(s.program, "pooled") {
		cfg.Pooled = true
		cfg.PollInterval = 20 * time.Millisecond
		cfg.DegradedPollInterval = cfg.PollInterval
	}
	if strings.Contains(s.program, "unordered") {
		cfg.Ordering = outbox.NoOrdering
	}
	s.worker = startWorker(s.t, cfg, func(w *outbox.Worker) {
		w.Subscribe("Paid", "mail", handler)
		w.Subscribe("Paid", "other", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			s.other.Store(e.ID, true)
			return nil
		}))
	})
}

func (s *passScene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

const publishFour = "SELECT events.publish('order', 1, 'Paid', '0') FROM generate_series(1, 4)"

func (s *passScene) publish()      { s.db.Exec(s.t, publishFour) }
func (s *passScene) stop()         { s.must(s.worker.stop()) }
func (s *passScene) pass(id int64) { s.passIn(s.db.Pool, id) }

func (s *passScene) passIn(db admin.DB, id int64) {
	parts, err := inspect.ChooseUndelivered(s.t.Context(), db, []int64{id}, s.mail)
	s.must(err)
	for _, want := range []int{1, 0} {
		n, err := actions.Pass(s.t.Context(), db, parts, actions.Order{})
		if err != nil || n.Parts != want {
			s.t.Fatalf("passed %d, want %d: %v", n.Parts, want, err)
		}
	}
}

func (s *passScene) pause() {
	_, err := actions.Pause(s.t.Context(), s.db.Pool, s.mail, actions.Order{})
	s.must(err)
	s.worker.waitForLog("subscriber_paused")
}

func (s *passScene) resume() {
	err := actions.Resume(s.t.Context(), s.db.Pool, s.mail, actions.Order{})
	s.must(err)
}

// replay stops the worker, and requests all events again.
func (s *passScene) replay() {
	eventually(s.t, s.db.Pool, 4, "published_at IS NOT NULL")
	s.stop()
	_, err := actions.Replay(s.t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{})
	s.must(err)
}

func (s *passScene) called(id int64) {
	s.t.Helper()
	e := receive(s.t, s.calls)
	if e.ID != id {
		s.t.Fatalf("got event %d, want %d", e.ID, id)
	}
}

func (s *passScene) expect(ids ...int64) {
	s.t.Helper()
	for _, id := range ids {
		s.called(id)
		s.results <- nil
	}
}

func (s *passScene) fail(id int64) {
	s.called(id)
	s.results <- errors.New("refused")
	s.await(id, states.Retrying)
}

func (s *passScene) await(id int64, state states.State) (parts []states.Part) {
	s.t.Helper()
	pgtest.Eventually(s.t, func() (err error) {
		parts, err = inspect.Choose(s.t.Context(), s.db.Pool, []int64{id}, state, s.mail)
		return err
	})
	return parts
}

func (s *passScene) retry(id int64, state states.State) {
	_, err := actions.Retry(s.t.Context(), s.db.Pool, s.await(id, state), actions.Order{})
	s.must(err)
}

// answer waits until inspect.Show gives an answer for the delivery of event 2.
func (s *passScene) answer(want delivery.Answer) {
	s.t.Helper()
	pgtest.Eventually(s.t, func() error {
		d, err := inspect.Show(s.t.Context(), s.db.Pool, 2)
		s.must(err)
		if !slices.ContainsFunc(d.Outcomes, func(o delivery.Outcome) bool { return o.Subscriber == s.mail && o.Answer == want }) {
			return fmt.Errorf("got %+v, want %s", d.Outcomes, want)
		}
		return nil
	})
}
