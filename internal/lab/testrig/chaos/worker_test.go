//go:build unix

package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/sink"
)

// jobVariable names the environment variable that makes the test binary run as a worker. It holds a
// job as JSON.
const jobVariable = "OUTBOX_CHAOS_JOB"

// The worker prints these lines beside its log.
const (
	saysReady   = "chaos: ready"
	saysWorking = "chaos: has partitions"
	saysDrained = "chaos: drained"
)

type job struct {
	Program            program
	Database, Receiver string
	Audit              bool
	// Guest makes the worker share the pool of its handlers, with the default concurrency. Its
	// plain handlers then query that pool too.
	Guest bool
}

// program is one release of a group.
type program struct {
	Group         string
	Since         time.Time
	Subscriptions []subscription
	Once          bool // Drain instead of Run
}

type handlerKind string

const (
	plain         handlerKind = "plain"
	batch         handlerKind = "batch"
	transactional handlerKind = "TypedTx"
	sharing       handlerKind = "TypedTxBatch"
	webhook       handlerKind = "webhook"
)

func (k handlerKind) writes() bool { return k == transactional || k == sharing }

type subscription struct {
	Name  string
	Kind  handlerKind
	Types string // one letter for each event type, or "*"
	// Unrelated names the subscribers whose types this one takes without their progress.
	Unrelated []string
	// These describe the receiver.
	Takes      time.Duration
	Flaky      bool // fails some events at first, and refuses a few
	PerSecond  int  // answers 429 to further requests; 0: no limit
	RetryAfter bool // sends that header with a 429
}

// payload is the data of an event. N is its index in the history.
type payload struct{ N int }

// work runs a worker until SIGTERM. All its handlers ask the run's receiver what to do.
func work(encoded string) error {
	var j job
	if err := json.Unmarshal([]byte(encoded), &j); err != nil {
		return err
	}
	go func() { // Standard input closes when the parent test process dies.
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(2)
	}()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	zerolog.TimeFieldFormat = clockFormat
	address := j.Database
	if len(j.Program.Subscriptions) >= crowdSize { // The default is too small for their transactions.
		address += " pool_max_conns=16"
	}
	pool, err := pgxpool.New(context.Background(), address)
	if err != nil {
		return err
	}
	defer pool.Close()
	cfg := outbox.Config{
		DatabaseURL: j.Database, Group: j.Program.Group, Since: j.Program.Since, Audit: j.Audit,
		Concurrency: 16, HandlerTimeout: time.Hour,
		Retry: outbox.Ladder(50*time.Millisecond, 300*time.Millisecond, time.Second), MaxAttempts: 1000,
		Log: zerolog.New(os.Stdout).Level(zerolog.InfoLevel).With().Timestamp().Logger(),
	}
	if j.Guest {
		cfg.DatabaseURL = ""
		cfg.Pool = pool
		cfg.Concurrency = 0
	}
	w, err := outbox.NewWorker(cfg)
	if err != nil {
		return err
	}
	for _, s := range j.Program.Subscriptions {
		h, err := j.handler(s, pool)
		if err != nil {
			return err
		}
		var options []outbox.SubscribeOption
		for _, name := range s.Unrelated {
			options = append(options, outbox.WithUnrelatedSubscriber(name))
		}
		for _, t := range s.Types {
			if err := w.Subscribe(string(t), s.Name, h, options...); err != nil {
				return err
			}
		}
	}
	if j.Program.Once {
		return drain(ctx, w)
	}
	go func() {
		<-w.Ready()
		fmt.Println(saysReady)
		for w.Health().Partitions == 0 {
			time.Sleep(pollInterval)
		}
		fmt.Println(saysWorking)
	}()
	return w.Run(ctx)
}

func (j job) handler(s subscription, pool *pgxpool.Pool) (outbox.Handler, error) {
	stored := groups.Stored(j.Program.Group, s.Name)
	f := forwarder{j.Receiver + "/" + stored, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}}
	book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, p payload) error {
		if _, err := tx.Exec(ctx, "INSERT INTO effect (subscriber, event) VALUES ($1, $2)", stored, p.N); err != nil {
			return err
		}
		if s.Kind == sharing { // The receiver would take a call that has timed out for a running one.
			ctx = context.WithoutCancel(ctx)
		}
		return f.Handle(ctx, e)
	}
	switch s.Kind {
	case batch:
		return f, nil
	case webhook:
		hook, err := sink.NewWebhook(sink.WebhookConfig{URL: f.url, Source: "/chaos", Timeout: time.Hour})
		// The URL differs between replicas. Hide the sink's String method, so that their setups
		// still count as equal.
		return struct{ outbox.Handler }{hook}, err
	case transactional:
		return outbox.TypedTx(pool, book), nil
	case sharing:
		return outbox.TypedTxBatch(pool, book), nil
	}
	return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		if j.Guest {
			// Only the receiver decides the outcome, so that the history knows every failure.
			_, _ = pool.Exec(ctx, "SELECT pg_sleep(0.002)")
		}
		return f.Handle(ctx, e)
	}), nil
}

// forwarder sends the data of events to the receiver, and turns each [Answer] into a result.
type forwarder struct {
	url    string
	client *http.Client
}

func (f forwarder) Handle(ctx context.Context, e *outbox.Event) error {
	err := f.HandleBatch(ctx, []*outbox.Event{e})
	if failed, ok := errors.AsType[*outbox.BatchError](err); ok {
		return failed.Of(0)
	}
	return err
}

func (f forwarder) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	var body bytes.Buffer
	for _, e := range events {
		body.Write(e.Data)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, f.url, &body)
	if err != nil {
		return err
	}
	response, err := f.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var answers []Answer
	if err := json.NewDecoder(response.Body).Decode(&answers); err != nil {
		return err
	}
	var failed outbox.BatchError
	for i, answer := range answers {
		switch err := errors.New(string(answer)); answer {
		case Failed:
			failed.Fail(i, err)
		case Away:
			failed.Fail(i, outbox.Unavailable(err))
		case Refused:
			failed.Fail(i, dispatch.Undeliverable(err))
		default:
			failed.Fail(i, nil)
		}
	}
	return failed.Err()
}
