package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

type (
	// money is stored as {}.
	money struct{ cents int }
	// invoice loses its total, but keeps its number.
	invoice struct {
		Number int
		Total  money
	}
	// stamped is stored as its time.
	stamped struct {
		time.Time
		Cents int
	}
)

// subscription subscribes a worker in one particular way.
type subscription func(w *Worker, subscriber string) error

// subscriptionsOf returns each method with which d subscribes.
func subscriptionsOf[T any](d *Definition[T], pool *pgxpool.Pool, db *sql.DB, fn func(context.Context, *Event, T) error) map[string]subscription {
	inTx := func(ctx context.Context, _ pgx.Tx, e *Event, data T) error { return fn(ctx, e, data) }
	inSQLTx := func(ctx context.Context, _ *sql.Tx, e *Event, data T) error { return fn(ctx, e, data) }
	return map[string]subscription{
		"Subscribe":           func(w *Worker, name string) error { return d.Subscribe(w, name, fn) },
		"SubscribeTx":         func(w *Worker, name string) error { return d.SubscribeTx(w, name, pool, inTx) },
		"SubscribeTxBatch":    func(w *Worker, name string) error { return d.SubscribeTxBatch(w, name, pool, inTx) },
		"SubscribeSQLTx":      func(w *Worker, name string) error { return d.SubscribeSQLTx(w, name, db, inSQLTx) },
		"SubscribeSQLTxBatch": func(w *Worker, name string) error { return d.SubscribeSQLTxBatch(w, name, db, inSQLTx) },
	}
}

func ignore[T any](context.Context, *Event, T) error             { return nil }
func ignoreInTx[Tx, T any](context.Context, Tx, *Event, T) error { return nil }
func toZero[Old, New any](Old) (zero New)                        { return zero }

// waysToDecode returns every kind of subscription that decodes events into a T.
func waysToDecode[T any]() map[string]subscription {
	ways := subscriptionsOf(Define[T]("Paid", "order"), nil, nil, ignore[T])
	for way, h := range map[string]Handler{
		"Typed":           Typed(ignore[T]),
		"TypedTx":         TypedTx(nil, ignoreInTx[pgx.Tx, T]),
		"TypedTxBatch":    TypedTxBatch(nil, ignoreInTx[pgx.Tx, T]),
		"TypedSQLTx":      TypedSQLTx(nil, ignoreInTx[*sql.Tx, T]),
		"TypedSQLTxBatch": TypedSQLTxBatch(nil, ignoreInTx[*sql.Tx, T]),
	} {
		ways[way] = func(w *Worker, name string) error { return w.Subscribe("Paid", name, h) }
	}
	into := LiftFrom(1, toZero[int, T])
	from := LiftFrom(2, toZero[T, int])
	ways["before a lift"] = subscriptionsOf(Define[int]("Paid", "order", Version(3), from), nil, nil, ignore[int])["Subscribe"]
	ways["between lifts"] = subscriptionsOf(Define[int]("Paid", "order", Version(3), into, from), nil, nil, ignore[int])["SubscribeTx"]
	ways["after a lift"] = subscriptionsOf(Define[T]("Paid", "order", Version(2), into), nil, nil, ignore[T])["Subscribe"]
	return ways
}

// unstartedWorker returns a worker that never connects, and its log.
func unstartedWorker(t *testing.T) (*Worker, *strings.Builder) {
	t.Helper()
	var log strings.Builder
	w, err := NewWorker(Config{DatabaseURL: "postgres://localhost/unused", Group: "billing", Log: zerolog.New(&log)})
	if err != nil {
		t.Fatal(err)
	}
	return w, &log
}

func TestEverySubscriptionRefusesAnUnusableType(t *testing.T) {
	t.Parallel()
	for want, ways := range map[string]map[string]subscription{
		"no field of outbox.money is exported":   waysToDecode[*money](),
		"cannot decode into the interface error": waysToDecode[error](),
		"cannot decode into chan int":            waysToDecode[chan int](),
		"[].Time (time.Time) is embedded":        waysToDecode[map[string]*stamped](),
	} {
		for way, subscribe := range ways {
			w, _ := unstartedWorker(t)
			err := subscribe(w, "ledger")
			if strings.Count(fmt.Sprint(err), want) != 1 {
				t.Errorf("%s: got %v, want an error that says %q once", way, err, want)
			}
		}
	}
}

func TestEverySubscriptionAcceptsATypeWhoseValuesCanBeWhole(t *testing.T) {
	t.Parallel()
	for way, subscribe := range waysToDecode[struct {
		Link  *url.URL
		Total big.Int
		Cause error
	}]() {
		w, _ := unstartedWorker(t)
		if err := subscribe(w, "ledger"); err != nil {
			t.Errorf("%s: got %v, want no error", way, err)
		}
	}
}

func TestLiftCallsAMarshalerWithAPointerReceiver(t *testing.T) {
	t.Parallel()
	type exact struct{ Total big.Int }
	paid := Define[exact]("Paid", "order", Version(2), LiftFrom(1, func(cents int64) exact { return exact{*big.NewInt(cents)} }))
	got, err := paid.Decode(&Event{Version: 1, Data: json.RawMessage(`4200`)})
	if err != nil || got.Total.Int64() != 4200 {
		t.Errorf("got %s and %v, want 4200", &got.Total, err)
	}
}

func TestDecodeRefusesALostField(t *testing.T) {
	t.Parallel()
	_, err := Define[invoice]("Paid", "order").Decode(&Event{Data: json.RawMessage(`{"Number": 7, "Total": {"cents": 4200}}`)})
	if !strings.Contains(fmt.Sprint(err), "Total (outbox.money)") {
		t.Errorf("got %v, want an error that names the field Total", err)
	}
}

func TestEveryPublishChecksItsData(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	tx, err := pgtest.Database(t).Pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback(ctx)

	named := Define[string]("Named", "order")
	viaJSON := Codec[string]{
		Marshal:   func(name string) ([]byte, error) { return json.Marshal(name) },
		Unmarshal: func([]byte) (string, error) { return "", nil },
	}
	for way, publish := range map[string]func(Message) error{
		"Publish":      func(m Message) error { return errorOf(Publish(ctx, tx, m)) },
		"PublishBatch": func(m Message) error { return errorOf(PublishBatch(ctx, tx, []Message{m})) },
		"Queue":        func(m Message) error { return Queue(ctx, &pgx.Batch{}, m) },
		"Schedule":     func(m Message) error { return Schedule(ctx, tx, "", time.Now(), m) },
	} {
		err := publish(Define[money]("Paid", "order").Message(1, money{4200}))
		if !errors.Is(err, ErrInvalidMessage) || !strings.Contains(err.Error(), "WithCodec") {
			t.Errorf("%s: got %v for a value that would be stored as {}, want a refusal with the way out", way, err)
		}
		partial := Define[invoice]("Paid", "order").Message(1, invoice{7, money{4200}})
		if err := publish(partial); !errors.Is(err, ErrInvalidMessage) || !strings.Contains(err.Error(), "Total (") {
			t.Errorf("%s: got %v for a value that keeps a field, want a refusal that names the other", way, err)
		}
		for name, want := range map[string]error{"M\xfcller": ErrInvalidMessage, "M\ufffdller": nil} {
			for _, d := range []*Definition[string]{named, named.WithCodec(viaJSON)} {
				if err := publish(d.Message(1, name)); !errors.Is(err, want) {
					t.Errorf("%s: got %v for %q, want %v", way, err, name, want)
				}
			}
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestLiftFailsIfItsResultWouldBeLost(t *testing.T) {
	t.Parallel()
	paid := Define[[]any]("Paid", "order", Version(2), LiftFrom(1, func(cents int) []any { return []any{money{cents}} }))
	got, err := paid.Decode(&Event{Version: 1, Data: json.RawMessage(`4200`)})
	if !strings.Contains(fmt.Sprint(err), "lift data of version 1: [] (outbox.money) is stored as {}") {
		t.Errorf("got %v and %v, want an error instead of an amount of 0", got, err)
	}
}

func TestLiftFailsIfItsResultWouldBeAltered(t *testing.T) {
	t.Parallel()
	named := Define[string]("Named", "order", Version(2), LiftFrom(1, func(name string) string { return name[:2] }))
	got, err := named.Decode(&Event{Version: 1, Data: json.RawMessage(`"Müller"`)})
	if !strings.Contains(fmt.Sprint(err), "string is not valid UTF-8") {
		t.Errorf("got %q and %v, want an error instead of half a character", got, err)
	}
}

func TestAdviceForBytesKeepsThem(t *testing.T) {
	t.Parallel()
	err := Queue(t.Context(), &pgx.Batch{}, Define[[]byte]("Paid", "order").Message(1, []byte{0xe8}))
	if advice := fmt.Sprint(err); !strings.Contains(advice, "a struct with a []byte field") || strings.Contains(advice, "string") {
		t.Errorf("got %q, want the advice of a []byte field, because a string must be valid UTF-8", advice)
	}
}
