package sdktest

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/spans"
)

const foreign = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

// metadataOf returns the tracing fields of an event's stored metadata.
func metadataOf(t *testing.T, db *pgtest.DB, id int64) event.Metadata {
	t.Helper()
	var payload []byte
	if err := db.Pool.QueryRow(t.Context(), "SELECT payload FROM events.outbox WHERE id = $1", id).Scan(&payload); err != nil {
		t.Fatal(err)
	}
	envelope, err := event.ParseEnvelope(payload)
	if err != nil {
		t.Fatal(err)
	}
	return envelope.Metadata
}

func wantAttributes(t *testing.T, span sdktrace.ReadOnlySpan, want map[string]any) {
	t.Helper()
	got := attributesOf(span)
	for key, value := range want {
		if got[key] != value {
			t.Errorf("%s: %v, want %v", key, got[key], value)
		}
	}
	if len(got) != len(want) {
		t.Errorf("attributes %v, want %v", got, want)
	}
}

func TestPublishIsASpan(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	lib, err := sql.Open("pgx", db.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lib.Close() })
	first := func(ids []int64, err error) (int64, error) {
		if err != nil {
			return 0, err
		}
		return ids[0], nil
	}
	for name, publish := range map[string]func(context.Context, outbox.Message) (int64, error){
		"Publish": func(ctx context.Context, m outbox.Message) (id int64, err error) {
			err = pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) (err error) {
				id, err = outbox.Publish(ctx, tx, m)
				return err
			})
			return id, err
		},
		"PublishSQL": func(ctx context.Context, m outbox.Message) (int64, error) {
			return inSQLTx(ctx, lib, func(tx *sql.Tx) (int64, error) { return outbox.PublishSQL(ctx, tx, m) })
		},
		"PublishBatch": func(ctx context.Context, m outbox.Message) (int64, error) {
			return first(publishAll(ctx, db.Pool, m, m))
		},
		"PublishBatchSQL": func(ctx context.Context, m outbox.Message) (int64, error) {
			return inSQLTx(ctx, lib, func(tx *sql.Tx) (int64, error) { return first(outbox.PublishBatchSQL(ctx, tx, []outbox.Message{m, m})) })
		},
		"PublishWithoutTransaction": func(ctx context.Context, m outbox.Message) (int64, error) {
			return outbox.PublishWithoutTransaction(ctx, db.Pool, m)
		},
		"PublishSQLWithoutTransaction": func(ctx context.Context, m outbox.Message) (int64, error) {
			return outbox.PublishSQLWithoutTransaction(ctx, lib, m)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			provider, recorder := recording(t)
			ctx, request := provider.Tracer("service").Start(t.Context(), "request")
			// Each has its own aggregate, because an overtaken event loses its id.
			id, err := publish(ctx, newMessage("Placed"))
			if err != nil {
				t.Fatal(err)
			}
			ended := recorder.Ended()
			if len(ended) != 1 {
				t.Fatalf("%d spans", len(ended))
			}
			span := ended[0]
			if span.Name() != "publish Placed" || span.SpanKind() != trace.SpanKindProducer || span.Status().Code != codes.Unset ||
				span.Parent().SpanID() != request.SpanContext().SpanID() || len(span.Links()) != 0 ||
				span.InstrumentationScope().Name != spans.Scope {
				t.Errorf("%s, %s, %v, parent %v, links %v, scope %v", span.Name(), span.SpanKind(), span.Status(), span.Parent(), span.Links(), span.InstrumentationScope())
			}
			want := map[string]any{
				"messaging.system": "outbox", "messaging.operation.name": "publish", "messaging.operation.type": "send",
				"messaging.destination.name": "Placed",
			}
			if strings.Contains(name, "Batch") {
				want["messaging.batch.message_count"] = int64(2)
			} else {
				want["outbox.event_id"] = id
			}
			wantAttributes(t, span, want)
			if got := spans.Parse(metadataOf(t, db, id).TraceParent, ""); !got.Equal(span.SpanContext().WithRemote(true)) {
				t.Errorf("stored %v, span %v", got, span.SpanContext())
			}
		})
	}
}

func inSQLTx(ctx context.Context, db *sql.DB, publish func(*sql.Tx) (int64, error)) (int64, error) {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}
	id, err := publish(tx)
	if err != nil {
		return 0, errors.Join(err, tx.Rollback())
	}
	return id, tx.Commit()
}

func TestWhichTraceContextIsStored(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	state, err := trace.ParseTraceState("vendor=1")
	if err != nil {
		t.Fatal(err)
	}
	local := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled, TraceState: state})
	const localText = "00-01000000000000000000000000000000-0200000000000000-01"
	inHandler := func(ctx context.Context) context.Context {
		return event.NewContext(ctx, &event.Event{Metadata: event.Metadata{TraceParent: foreign, TraceState: "a=1"}})
	}

	t.Run("without a provider", func(t *testing.T) {
		t.Parallel()
		for name, tt := range map[string]struct {
			ctx     func(context.Context) context.Context
			message string
			want    event.Metadata
		}{
			"none": {},
			"of the context's span": {
				ctx:  func(ctx context.Context) context.Context { return trace.ContextWithSpanContext(ctx, local) },
				want: event.Metadata{TraceParent: localText, TraceState: "vendor=1"},
			},
			"of a remote span": {
				ctx:  func(ctx context.Context) context.Context { return trace.ContextWithRemoteSpanContext(ctx, local) },
				want: event.Metadata{TraceParent: localText, TraceState: "vendor=1"},
			},
			"of the event being handled":                   {ctx: inHandler, want: event.Metadata{TraceParent: foreign, TraceState: "a=1"}},
			"of the event, letter by letter":               {ctx: func(ctx context.Context) context.Context { return inHandlerOf(ctx, "cc"+foreign[2:]+"-x") }, want: event.Metadata{TraceParent: "cc" + foreign[2:] + "-x"}},
			"of the event, though nothing knows it":        {ctx: func(ctx context.Context) context.Context { return inHandlerOf(ctx, "trace") }, want: event.Metadata{TraceParent: "trace"}},
			"of the span rather than of the event":         {ctx: func(ctx context.Context) context.Context { return trace.ContextWithSpanContext(inHandler(ctx), local) }, want: event.Metadata{TraceParent: localText, TraceState: "vendor=1"}},
			"of the message rather than of anything":       {message: "mine", ctx: func(ctx context.Context) context.Context { return trace.ContextWithSpanContext(inHandler(ctx), local) }, want: event.Metadata{TraceParent: "mine"}},
			"of the message, without another's tracestate": {message: foreign, ctx: inHandler, want: event.Metadata{TraceParent: foreign}},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				ctx := t.Context()
				m := newMessage("Placed")
				if tt.ctx != nil {
					ctx = tt.ctx(ctx)
				}
				m.TraceParent = tt.message
				got := metadataOf(t, db, publish1In(ctx, t, db, m))
				got.CausationID = ""
				got.Publisher = ""
				if got != tt.want {
					t.Errorf("%+v, want %+v", got, tt.want)
				}
			})
		}
	})
	t.Run("with a provider, the span's", func(t *testing.T) {
		t.Parallel()
		for name, tt := range map[string]struct {
			ctx    func(context.Context) context.Context
			parent trace.TraceID // zero if the span starts a new trace
		}{
			"a root":                   {},
			"a child of a remote span": {func(ctx context.Context) context.Context { return trace.ContextWithRemoteSpanContext(ctx, local) }, local.TraceID()},
			"a child of the trace of the event being handled": {inHandler, spans.Parse(foreign, "").TraceID()},
			"a root where the inherited one is malformed":     {func(ctx context.Context) context.Context { return inHandlerOf(ctx, "trace") }, trace.TraceID{}},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				provider, recorder := recording(t)
				ctx := spans.WithProvider(t.Context(), provider)
				if tt.ctx != nil {
					ctx = tt.ctx(ctx)
				}
				id := publish1In(ctx, t, db, newMessage("Placed"))
				span := recorder.Ended()[0]
				if span.Parent().TraceID() != tt.parent {
					t.Errorf("parent %v", span.Parent())
				}
				if got := metadataOf(t, db, id); !spans.Parse(got.TraceParent, got.TraceState).Equal(span.SpanContext().WithRemote(true)) {
					t.Errorf("stored %+v, span %v", got, span.SpanContext())
				}
			})
		}
	})
	t.Run("of an unsampled span too, as such", func(t *testing.T) {
		t.Parallel()
		provider, recorder := recording(t, sdktrace.WithSampler(sdktrace.NeverSample()))
		ctx, request := provider.Tracer("service").Start(t.Context(), "request")
		got := metadataOf(t, db, publish1In(ctx, t, db, newMessage("Placed"))).TraceParent
		if sc := spans.Parse(got, ""); sc.TraceID() != request.SpanContext().TraceID() || sc.IsSampled() || len(recorder.Ended()) != 0 {
			t.Errorf("%s, request %v", got, request.SpanContext())
		}
	})
}

func publish1In(ctx context.Context, t *testing.T, db *pgtest.DB, m outbox.Message) int64 {
	t.Helper()
	id, err := outbox.PublishWithoutTransaction(ctx, db.Pool, m)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestSpanOfABatch(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	own := func(eventType string) outbox.Message {
		m := newMessage(eventType)
		m.TraceParent = foreign
		return m
	}
	for name, tt := range map[string]struct {
		messages []outbox.Message
		span     string
		kind     trace.SpanKind
		links    int
	}{
		"of several types has no destination":                     {[]outbox.Message{newMessage("Placed"), newMessage("Paid")}, "publish", trace.SpanKindProducer, 0},
		"links to what messages brought":                          {[]outbox.Message{newMessage("Placed"), own("Placed")}, "publish Placed", trace.SpanKindProducer, 1},
		"is no producer where all messages brought their context": {[]outbox.Message{own("Placed"), own("Placed")}, "publish Placed", trace.SpanKindClient, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			provider, recorder := recording(t)
			ids, err := publishAll(spans.WithProvider(t.Context(), provider), db.Pool, tt.messages...)
			if err != nil {
				t.Fatal(err)
			}
			span := recorder.Ended()[0]
			if span.Name() != tt.span || span.SpanKind() != tt.kind || len(span.Links()) != tt.links {
				t.Errorf("%s, %s, %d links", span.Name(), span.SpanKind(), len(span.Links()))
			}
			for _, link := range span.Links() {
				if link.SpanContext.TraceID() != spans.Parse(foreign, "").TraceID() {
					t.Errorf("a link to %v", link.SpanContext)
				}
			}
			for i, id := range ids {
				want, _ := spans.Format(span.SpanContext())
				if tt.messages[i].TraceParent != "" {
					want = foreign
				}
				if got := metadataOf(t, db, id).TraceParent; got != want {
					t.Errorf("message %d has %s, want %s", i, got, want)
				}
			}
		})
	}
}

func TestSpanOfAFailedPublish(t *testing.T) {
	t.Parallel()

	t.Run("has the error once, and its SQLSTATE", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		provider, recorder := recording(t)
		_, err := outbox.PublishWithoutTransaction(spans.WithProvider(t.Context(), provider), db.Pool, newMessage("Placed"))
		if err == nil {
			t.Fatal("no error")
		}
		span := recorder.Ended()[0]
		if span.Status().Code != codes.Error || span.Status().Description != err.Error() || len(span.Events()) != 1 {
			t.Errorf("%+v, %v", span.Status(), span.Events())
		}
		if got := attributesOf(span)["error.type"]; got != "42P01" {
			t.Errorf("error.type %v", got)
		}
	})
	t.Run("is not there where nothing was sent", func(t *testing.T) {
		t.Parallel()
		provider, recorder := recording(t)
		_, err := outbox.Publish(spans.WithProvider(t.Context(), provider), nil, outbox.Message{})
		if !errors.Is(err, outbox.ErrInvalidMessage) || len(recorder.Started()) != 0 {
			t.Errorf("%v, %d spans", err, len(recorder.Started()))
		}
	})
	t.Run("ends where the driver panics", func(t *testing.T) {
		t.Parallel()
		provider, recorder := recording(t)
		defer func() {
			if recover() == nil || len(recorder.Ended()) != 1 {
				t.Errorf("%d spans", len(recorder.Ended()))
			}
		}()
		_, _ = outbox.Publish(spans.WithProvider(t.Context(), provider), nil, newMessage("Placed"))
	})
}

// stubTx is a fake transaction in which every INSERT succeeds immediately.
type stubTx struct{ pgx.Tx }

func (stubTx) QueryRow(context.Context, string, ...any) pgx.Row { return stubTx{} }

func (stubTx) Scan(dest ...any) error {
	*dest[0].(*int64) = 1
	return nil
}

// BenchmarkPublishWithoutDatabase measures the cost of Publish without the round trip.
func BenchmarkPublishWithoutDatabase(b *testing.B) {
	m := newMessage("Placed")
	m.Data = json.RawMessage(`{"amount": 4200, "currency": "EUR"}`)
	for name, ctx := range map[string]context.Context{
		"no provider": context.Background(),
		"SDK":         spans.WithProvider(context.Background(), sdktrace.NewTracerProvider()),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := outbox.Publish(ctx, stubTx{}, m); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func newMessage(eventType string) outbox.Message {
	return outbox.Message{AggregateType: "order", AggregateID: uuid.New(), EventType: eventType, Data: map[string]int{"n": 1}}
}

// publishAll publishes messages in a transaction of their own.
func publishAll(ctx context.Context, pool *pgxpool.Pool, messages ...outbox.Message) (ids []int64, err error) {
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
		ids, err = outbox.PublishBatch(ctx, tx, messages)
		return err
	})
	return ids, err
}

// inHandlerOf returns the context of a handler whose event has the given traceparent.
func inHandlerOf(ctx context.Context, traceParent string) context.Context {
	return event.NewContext(ctx, &event.Event{Metadata: event.Metadata{TraceParent: traceParent}})
}
