package tasks

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hibiken/asynq"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestDocumentedRecipe(t *testing.T) {
	t.Parallel()
	blocks := documented.Blocks(t, "../../../docs/recipes/asynq.md")
	expect.MustEqual(t, "code blocks", len(blocks), 1)
	documented.CheckExcerpt(t, blocks[0].Text, "tasks.go")
}

func TestRepeatedEvent(t *testing.T) {
	t.Parallel()
	s := newService(t)
	payload := s.publish(1, 4200)
	s.drain(1)

	s.resend()
	s.drain(1)
	expect.List(t, "tasks", s.redis.pendingPayloads(), []string{payload}, "the task was pending")

	s.runTask(nil)
	s.resend()
	s.drain(1)
	expect.List(t, "tasks", s.redis.pendingPayloads(), nil, "the task had completed")
}

func TestArchivedTask(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.publish(1, 4200)
	s.drain(1)
	s.runTask(asynq.SkipRetry)

	s.resend()
	s.drain(1)
	expect.List(t, "tasks", s.redis.pendingPayloads(), nil, "an archived task keeps its id")
}

func TestTwoTaskTypes(t *testing.T) {
	t.Parallel()
	s := newService(t)
	err := s.worker.Subscribe("PaymentSucceeded", "invoices", enqueue(s.redis.client(), "invoice"))
	expect.NoError(t, err)
	payload := s.publish(1, 4200)

	s.drain(2)
	expect.List(t, "tasks", s.redis.pendingPayloads(), []string{payload, payload},
		"each subscriber has its own task in the queue")
}

func TestOutage(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name             string
		events, failures int
	}{
		{"one event", 1, 2}, // the second failure would count if the error were only ambiguous
		{"backlog", 20, 3},  // the third failure opens the circuit breaker
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := newService(t)
			pgtest.Run(t, s.worker)
			// Until a client has used a queue, asynq returns the network error intact.
			want := []string{s.publish(0, 0)}
			s.awaitDeliveries(1)

			s.redis.Stop()
			for i := 1; i <= tt.events; i++ {
				payload := s.publish(i, 100*i)
				want = append(want, payload)
			}
			for range tt.failures {
				call := s.nextCall()
				expect.MustEqual(t, "the failure uses no attempt", call.Free, true, call.Error)
			}

			s.redis.Start()
			s.awaitDeliveries(tt.events)
			got := s.redis.pendingPayloads()
			slices.Sort(got)
			slices.Sort(want)
			expect.List(t, "tasks", got, want)
		})
	}
}

// service is a worker that follows the recipe, with its PostgreSQL and its Redis.
type service struct {
	t      *testing.T
	db     *pgtest.DB
	redis  *redisServer
	worker *outbox.Worker
	calls  chan outbox.Call // the finished calls of the handlers
}

func newService(t *testing.T) *service {
	t.Helper()
	db := pgtest.Database(t)
	redis := startRedis(t)
	calls := make(chan outbox.Call, 1000)
	worker, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: db.URL,
		Group:       "billing",
		MaxAttempts: 1, // an event that uses an attempt becomes a dead letter, and never a task
		Observer:    outbox.Observer{Called: func(call outbox.Call) { calls <- call }},
	})
	expect.NoError(t, err)
	err = Subscribe(worker, redis.client())
	expect.NoError(t, err)
	return &service{t: t, db: db, redis: redis, worker: worker, calls: calls}
}

// publish publishes a payment for a subscription, and returns the event's data.
func (s *service) publish(subscription, amount int) (data string) {
	s.t.Helper()
	data = fmt.Sprintf(`{"note": "für Zoë", "amount": %d}`, amount) // as jsonb prints it
	s.db.Exec(s.t, "SELECT events.publish('subscription', $1::text, 'PaymentSucceeded', $2::jsonb)",
		fmt.Sprint(subscription), data)
	return data
}

// resend repeats all delivered events, as `outbox events resend` does.
func (s *service) resend() {
	s.t.Helper()
	parts, _, err := actions.FindRepeats(s.t.Context(), s.db.Pool, inspect.Filter{Subscriber: "billing/receipts"})
	expect.NoError(s.t, err)
	_, err = actions.ResendParts(s.t.Context(), s.db.Pool, parts, actions.Order{})
	expect.NoError(s.t, err)
}

// drain delivers the due events. That must take the given number of calls, and none may fail.
func (s *service) drain(calls int) {
	s.t.Helper()
	_, err := s.worker.Drain(s.t.Context())
	expect.NoError(s.t, err)
	for range calls {
		call := s.nextCall()
		expect.MustEqual(s.t, "the handler's error", call.Error, "")
	}
	expect.MustEqual(s.t, "further calls", len(s.calls), 0)
}

// awaitDeliveries waits for n successful calls. No call in between may use an attempt.
func (s *service) awaitDeliveries(n int) {
	s.t.Helper()
	for n > 0 {
		call := s.nextCall()
		if call.Error == "" {
			n--
			continue
		}
		expect.MustEqual(s.t, "the failure uses no attempt", call.Free, true, call.Error)
	}
}

func (s *service) nextCall() outbox.Call {
	s.t.Helper()
	select {
	case call := <-s.calls:
		return call
	case <-time.After(time.Minute):
		s.t.Fatal("the worker does not call the handler")
		return outbox.Call{}
	}
}

// runTask runs an asynq server until it has handled a task, and stored the given result.
func (s *service) runTask(result error) {
	s.t.Helper()
	handled := make(chan struct{}, 1)
	mux := asynq.NewServeMux()
	mux.HandleFunc("receipt:send", func(context.Context, *asynq.Task) error {
		handled <- struct{}{}
		return result
	})
	options := s.redis.options
	options.PoolSize = 0 // the default
	server := asynq.NewServer(options, asynq.Config{
		LogLevel:          asynq.ErrorLevel,
		TaskCheckInterval: 10 * time.Millisecond, // Shutdown waits for this pause
	})
	err := server.Start(mux)
	expect.NoError(s.t, err)
	defer server.Shutdown() // waits until the result is stored
	select {
	case <-handled:
	case <-time.After(time.Minute):
		s.t.Fatal("asynq does not run the task")
	}
}
