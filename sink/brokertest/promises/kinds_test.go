package promises

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"

	wm "github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/brokertest"
	"github.com/outbox/outbox/sink/redis"
	"github.com/outbox/outbox/sink/watermill"
)

// A kind of handler is a column of the table, and the name of its subscriber.
type kind = string

const (
	typed         kind = "Typed"
	defined       kind = "Subscribe"
	tx            kind = "SubscribeTx"
	sqlTx         kind = "SubscribeSQLTx"
	complete      kind = "Complete"
	txBatch       kind = "SubscribeTxBatch"
	sqlTxBatch    kind = "SubscribeSQLTxBatch"
	listingBatch  kind = "BatchHandler-BatchError" // lists its failed events
	wholeBatch    kind = "BatchHandler-first-error"
	webhook       kind = "webhook"
	broker        kind = "Redis"
	keylessBroker kind = "Redis-WithoutAggregateKey"
	watermillSink kind = "Watermill"
)

var (
	batchHandlers = []kind{listingBatch, wholeBatch}
	sharedTxs     = []kind{txBatch, sqlTxBatch}
	brokers       = []kind{broker, keylessBroker}
	sinks         = []kind{webhook, broker, keylessBroker, watermillSink}
)

// kinds subscribes each kind. All of them run the scenario's script for each event, and pass the
// event on if the script succeeds. Sinks have no place for it, so they get it from [scriptSinks].
var kinds = map[kind]func(*subscriber, *outbox.Worker) error{
	typed: func(s *subscriber, w *outbox.Worker) error { return s.subscribe(w, outbox.Typed(s.handle)) },
	defined: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.Subscribe(w, s.kind, s.handle, s.options...)
	},
	tx: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.SubscribeTx(w, s.kind, s.pool, s.book, s.options...)
	},
	sqlTx: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.SubscribeSQLTx(w, s.kind, s.sql, s.bookSQL, s.options...)
	},
	complete: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.Subscribe(w, s.kind, s.complete, append(s.options, outbox.Transactional())...)
	},
	txBatch: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.SubscribeTxBatch(w, s.kind, s.pool, s.book, s.options...)
	},
	sqlTxBatch: func(s *subscriber, w *outbox.Worker) error {
		return s.paid.SubscribeSQLTxBatch(w, s.kind, s.sql, s.bookSQL, s.options...)
	},
	listingBatch: func(s *subscriber, w *outbox.Worker) error {
		return s.subscribe(w, batchHandler(func(ctx context.Context, events []*outbox.Event) error {
			return s.scriptEach(ctx, events, s.takeBatch)
		}))
	},
	wholeBatch: func(s *subscriber, w *outbox.Worker) error {
		return s.subscribe(w, batchHandler(func(ctx context.Context, events []*outbox.Event) error {
			for _, e := range events {
				if err := s.call(ctx, e); err != nil {
					return err
				}
			}
			return s.takeBatch(ctx, events)
		}))
	},
	webhook: func(s *subscriber, w *outbox.Worker) error { return s.subscribe(w, s.openWebhook()) },
	broker:  func(s *subscriber, w *outbox.Worker) error { return s.subscribe(w, s.openRedis()) },
	keylessBroker: func(s *subscriber, w *outbox.Worker) error {
		return s.subscribe(w, sink.WithoutAggregateKey(s.openRedis()))
	},
	watermillSink: func(s *subscriber, w *outbox.Worker) error {
		h, err := watermill.New(watermill.Config{Publisher: publisher{s}})
		return errors.Join(err, s.subscribe(w, h))
	},
}

func (s *subscriber) subscribe(w *outbox.Worker, h outbox.Handler) error {
	return w.Subscribe(s.paid.Type(), s.kind, h, s.options...)
}

func (s *subscriber) handle(ctx context.Context, e *outbox.Event, p payment) error {
	err := s.call(ctx, e)
	if err == nil {
		s.take(arrival{ID: e.ID, Amount: p.Amount})
	}
	return err
}

const book = "INSERT INTO booked VALUES ($1, $2, $3)"

func (s *subscriber) book(ctx context.Context, tx pgx.Tx, e *outbox.Event, p payment) error {
	if _, err := tx.Exec(ctx, book, s.kind, e.ID, p.Amount); err != nil {
		return err
	}
	return s.call(ctx, e)
}

func (s *subscriber) bookSQL(ctx context.Context, tx *sql.Tx, e *outbox.Event, p payment) error {
	if _, err := tx.ExecContext(ctx, book, s.kind, e.ID, p.Amount); err != nil {
		return err
	}
	return s.call(ctx, e)
}

func (s *subscriber) complete(ctx context.Context, e *outbox.Event, p payment) error {
	return pgx.BeginFunc(ctx, s.db.Pool, func(tx pgx.Tx) error {
		if err := outbox.Complete(ctx, tx); err != nil {
			return err
		}
		return s.book(ctx, tx, e, p)
	})
}

// batchHandler has the shortest Handle that there is.
type batchHandler dispatch.BatchFunc

func (h batchHandler) Handle(ctx context.Context, e *outbox.Event) error {
	return h(ctx, []*outbox.Event{e})
}

func (h batchHandler) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	return h(ctx, events)
}

func (s *subscriber) takeBatch(_ context.Context, events []*outbox.Event) error {
	for _, e := range events {
		s.take(arrival{ID: e.ID, Amount: amountOf(e.Data)})
	}
	return nil
}

// scriptEach sends the events for which the script succeeds, and lists the others.
func (s *subscriber) scriptEach(ctx context.Context, events []*outbox.Event, send dispatch.BatchFunc) error {
	var failed outbox.BatchError
	var passed []*outbox.Event
	for i, e := range events {
		failed.Fail(i, s.call(ctx, e))
		if failed.Of(i) == nil {
			passed = append(passed, e)
		}
	}
	return errors.Join(failed.Err(), send(ctx, passed))
}

// scriptSinks is the innermost middleware.
func (sc *scenario) scriptSinks(next outbox.Handler) outbox.Handler {
	s := sc.subscribers[outbox.SubscriberOf(next)]
	if !slices.Contains(sinks, s.kind) {
		return next
	}
	return wrapper{next, s.scriptEach}
}

// wrapper is a middleware's handler that treats a single event as a batch of one.
type wrapper struct {
	next   outbox.Handler
	around func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error
}

func (w wrapper) Handle(ctx context.Context, e *outbox.Event) error {
	return w.around(ctx, []*outbox.Event{e}, func(ctx context.Context, events []*outbox.Event) error {
		if len(events) == 0 {
			return nil
		}
		return w.next.Handle(ctx, events[0])
	})
}

func (w wrapper) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error { return w.around(ctx, events, next) }
}

func (s *subscriber) openWebhook() sink.Sink {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		m := brokertest.Message{Headers: map[string]string{"traceparent": r.Header.Get("traceparent")}, Body: string(body)}
		for name := range r.Header {
			m.Headers[name] = r.Header.Get(name)
		}
		s.take(arrivalOf(m))
	}))
	s.t.Cleanup(server.Close)
	to, err := sink.NewWebhook(sink.WebhookConfig{URL: server.URL, Source: "/outbox"})
	expect.NoError(s.t, err)
	return to
}

func (s *subscriber) openRedis() sink.Sink {
	if s.redis == nil {
		s.redis = brokertest.Brokers["redis"](s.t)
	}
	to, err := sink.Parse(s.redis.Address, sink.Options{Schemes: []sink.Scheme{redis.Scheme}})
	expect.NoError(s.t, err)
	s.t.Cleanup(to.(sink.Closer).Close)
	return to
}

// publisher is a Watermill publisher.
type publisher struct{ *subscriber }

func (publisher) Close() error { return nil }

func (p publisher) Publish(_ string, messages ...*wm.Message) error {
	for _, m := range messages {
		if err := m.Context().Err(); err != nil {
			return err
		}
		p.take(arrivalOf(brokertest.Message{Headers: m.Metadata, Body: string(m.Payload)}))
	}
	return nil
}

func arrivalOf(m brokertest.Message) arrival {
	id, _ := strconv.ParseInt(m.Attribute("outboxid"), 10, 64)
	return arrival{ID: id, Amount: amountOf([]byte(m.Body)), message: m}
}

func amountOf(data []byte) int {
	var p payment
	_ = json.Unmarshal(data, &p)
	return p.Amount
}
