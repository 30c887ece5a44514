package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const (
	waitTimeout = 60 * time.Second
	never       = time.Hour // an interval that does not end within a test
)

// running is a started worker with its log.
type running struct {
	*outbox.Worker
	t     *testing.T
	group string // its real name
	log   *logBuffer
	stop  func() error
}

// configure completes a test's configuration. Each worker that reaches a database goes through it.
// The worker belongs to [defaultGroup], unless the test names another group or [unnamed].
func configure(t *testing.T, cfg outbox.Config) outbox.Config {
	t.Helper()
	switch cfg.Group {
	case "":
		cfg.Group = defaultGroup
	case unnamed:
		cfg.Group = ""
	}
	if *behindPooler {
		return throughPooler(t, cfg)
	}
	return cfg
}

// startWorker runs a worker with the subscriptions that register adds, and waits until it is ready.
// Unless cfg sets PollInterval, the fallback poll never fires, so it cannot hide a missed wake-up.
func startWorker(t *testing.T, cfg outbox.Config, register func(*outbox.Worker)) *running {
	t.Helper()
	cfg = configure(t, cfg)
	r := &running{t: t, group: cfg.Group, log: &logBuffer{}}
	cfg.Log = zerolog.New(r.log)
	if cfg.PollInterval == 0 {
		cfg.PollInterval = never
		cfg.DegradedPollInterval = never
	}
	w, err := outbox.NewWorker(cfg)
	if err != nil {
		t.Fatal(err)
	}
	r.Worker = w
	register(w)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	r.stop = sync.OnceValue(func() error {
		cancel()
		select {
		case err := <-ended:
			return err
		case <-time.After(waitTimeout):
			return fmt.Errorf("the worker still runs %s after it was stopped, want Run to return", waitTimeout)
		}
	})
	t.Cleanup(func() {
		if err := r.stop(); err != nil {
			t.Errorf("stopping the worker returned %v, want no error", err)
		}
		if t.Failed() {
			t.Logf("log:\n%s", r.log)
		}
	})
	select {
	case <-w.Ready():
	case err := <-ended:
		ended <- nil // The cleanup waits for Run too.
		t.Fatalf("Run returned %v, want the worker to become ready", err)
	case <-time.After(waitTimeout):
		t.Fatalf("health = %+v after %s, want the worker to be ready", w.Health(), waitTimeout)
	}
	return r
}

// collect returns a channel, and a handler that sends each event to it.
func collect() (chan *outbox.Event, outbox.Handler) {
	events := make(chan *outbox.Event, 1000)
	return events, outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { events <- e; return nil })
}

func receive[T any](t *testing.T, events <-chan T) (none T) {
	t.Helper()
	select {
	case e := <-events:
		return e
	case <-time.After(waitTimeout):
		t.Fatalf("the handler got no event in %s, want one", waitTimeout)
		return none
	}
}

// eventually waits until exactly n rows of events.outbox match the condition in where.
func eventually(t *testing.T, pool *pgxpool.Pool, n int, where string) {
	t.Helper()
	awaitRows(t, pool, "events.outbox", n, where)
}

func awaitRows(t *testing.T, pool *pgxpool.Pool, relation string, n int, where string) {
	t.Helper()
	pgtest.Eventually(t, func() error { return compareRows(t, pool, relation, n, where) })
}

// compareRows returns an error unless exactly n rows of a table or view match a condition.
func compareRows(t *testing.T, pool *pgxpool.Pool, relation string, n int, where string) error {
	t.Helper()
	var got int
	err := pool.QueryRow(context.Background(), "SELECT count(*) FROM "+relation+" WHERE "+where).Scan(&got)
	if err != nil {
		t.Fatal(err)
	}
	if got != n {
		return fmt.Errorf("got %d rows of %s with %s, want %d", got, relation, where, n)
	}
	return nil
}

func newMessage(eventType string) outbox.Message {
	return outbox.Message{AggregateType: "order", AggregateID: uuid.New(), EventType: eventType, Data: map[string]int{"n": 1}}
}

func publish1(t *testing.T, q outbox.Querier, m outbox.Message) int64 {
	t.Helper()
	id, err := outbox.PublishWithoutTransaction(context.Background(), q, m)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// publishAll publishes messages in a transaction of their own.
func publishAll(ctx context.Context, pool *pgxpool.Pool, messages ...outbox.Message) (ids []int64, err error) {
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
		ids, err = outbox.PublishBatch(ctx, tx, messages)
		return err
	})
	return ids, err
}

// logBuffer collects log lines of several goroutines.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}
