package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// awaitHold waits until the worker has noticed a hold, or until there is none.
func (s *passScene) awaitHold(want int) {
	s.t.Helper()
	pgtest.Eventually(s.t, func() error {
		var got int
		s.must(s.db.Pool.QueryRow(s.t.Context(), "SELECT count(*) FROM events.outbox_hold WHERE noticed = -1").Scan(&got))
		if got != want {
			return fmt.Errorf("%d holds are noticed, want %d", got, want)
		}
		return nil
	})
}

// withdrawAll withdraws the subscriber's events in the background.
func (s *passScene) withdrawAll(ctx context.Context, wait time.Duration) <-chan actions.Withdrawn {
	parts, err := inspect.FindUndelivered(ctx, s.db.Pool, inspect.Filter{State: states.Unpublished, Subscriber: s.mail})
	s.must(err)
	result := make(chan actions.Withdrawn, 1)
	go func() {
		done, err := actions.Withdraw(ctx, s.db.Pool, parts, actions.WithdrawOptions{Wait: wait})
		if !errors.Is(err, ctx.Err()) {
			s.t.Error(err)
		}
		result <- done
	}()
	return result
}

func TestHolds(t *testing.T) {
	t.Parallel()
	for name, situation := range map[string]func(*passScene){
		"a withdrawal leaves out a call that succeeds": func(s *passScene) {
			result := s.withdrawAll(s.t.Context(), never)
			s.awaitHold(1)
			s.results <- nil
			done := receive(s.t, result)
			expect.Equal(s.t, "withdrawn", done.Parts, 3)
			expect.Items(s.t, "outlasting calls", done.Calls)
		},
		"a call that outlasts the wait is named, and its success counts": func(s *passScene) {
			done := receive(s.t, s.withdrawAll(s.t.Context(), 3*time.Second))
			expect.Items(s.t, "outlasting calls", done.Calls, states.Part{Event: 1, Subscriber: s.mail})
			s.results <- nil
			s.await(1, states.Published)
			stopped, err := inspect.FindStopped(s.t.Context(), s.db.Pool, done.Action, inspect.Filter{})
			s.must(err)
			_, err = actions.Retry(s.t.Context(), s.db.Pool, stopped.Parts(), actions.Order{})
			s.must(err)
			s.expect(2, 3, 4)
		},
		"an interrupted command changes nothing, and keeps an operator's pause": func(s *passScene) {
			s.pause()
			ctx, cancel := context.WithCancel(s.t.Context())
			result := s.withdrawAll(ctx, never)
			s.awaitHold(1)
			cancel()
			expect.Equal(s.t, "withdrawn", receive(s.t, result).Parts, 0)
			s.awaitHold(0)
			s.wantState("paused")
			s.resume()
			s.results <- nil
			s.expect(2, 3, 4)
		},
		"the hold of a killed command shows, and expires": func(s *passScene) {
			s.db.Exec(s.t, "INSERT INTO events.outbox_hold VALUES (gen_random_uuid(), $1, now() + interval '1 hour')", s.mail)
			s.db.Exec(s.t, "SELECT pg_notify($1, '')", pgnames.RetryChannel)
			s.awaitHold(1)
			s.results <- nil
			s.wantState("held by a command")
			s.db.Exec(s.t, "UPDATE events.outbox_hold SET expires_at = now()")
			s.expect(2, 3, 4)
		},
		"a call that outlasts the wait makes a replay fail, and change nothing": func(s *passScene) {
			_, err := actions.Replay(s.t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{Wait: 3 * time.Second})
			expect.Error(s.t, err, "still handling event 1, so nothing was replayed")
			s.results <- nil
			s.expect(2, 3, 4)
		},
		"a call of an event from before its time does not stop a replay": func(s *passScene) {
			_, err := actions.Replay(s.t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{Since: time.Now(), Wait: 3 * time.Second})
			s.must(err)
			s.results <- nil
			s.expect(2, 3, 4)
		},
		"a replay repeats no event that waits": func(s *passScene) {
			result := make(chan error, 1)
			go func() {
				_, err := actions.Replay(s.t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{Wait: never})
				result <- err
			}()
			s.awaitHold(1)
			s.results <- nil
			s.must(receive(s.t, result))
			s.expect(1, 2, 3, 4)
		},
	} {
		for _, program := range passPrograms {
			t.Run(name+"/"+program, func(t *testing.T) {
				t.Parallel()
				s := newPassScene(t, program)
				s.publish()
				s.called(1)
				situation(s)
				s.db.Exec(t, "SELECT events.publish('order', 1, 'Paid', '0')")
				s.expect(5)
			})
		}
	}
}

func (s *passScene) wantState(prefix string) {
	s.t.Helper()
	overview, err := status.Look(s.t.Context(), s.db.Pool)
	s.must(err)
	for _, sub := range overview.Subscribers {
		if state, _ := sub.State(overview.At); sub.Name == s.mail && strings.HasPrefix(state, prefix) && overview.Verdict != status.Well {
			return
		}
	}
	s.t.Errorf("%s is not %s: %+v", s.mail, prefix, overview.Subscribers)
}

// Without ordering, a new event does not wait behind a replay. It must still arrive only once.
func TestReplayWithoutOrdering(t *testing.T) {
	t.Parallel()
	s := newPassScene(t, "named unordered")
	s.db.Exec(t, "SELECT events.publish('order', 1, 'Paid', '0')")
	s.expect(1)
	s.await(1, states.Published)
	s.stop()
	_, err := actions.Replay(t.Context(), s.db.Pool, s.mail, actions.ReplayOptions{})
	s.must(err)
	s.publish()
	s.start()

	var ids []int64
	for range 5 {
		ids = append(ids, receive(t, s.calls).ID)
		s.results <- nil
	}
	slices.Sort(ids)
	expect.Items(t, "calls", ids, 1, 2, 3, 4, 5)
	for _, id := range ids {
		s.await(id, states.Published) // A second call would wait for its result forever.
	}
}
