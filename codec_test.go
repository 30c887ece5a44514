package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var moneyCodec = Codec[money]{
	Marshal: func(m money) ([]byte, error) { return json.Marshal(m.cents) },
	Unmarshal: func(text []byte) (m money, err error) {
		err = json.Unmarshal(text, &m.cents)
		return m, err
	},
}

// paidInCents has a plain struct as version 1, and money in whole euros as version 2.
var paidInCents = Define[money]("OrderPlaced", "order", Version(3),
	LiftFrom(1, func(t total1) money { return money{t.Cents / 100} }),
	LiftFrom(2, func(euros money) money { return money{100 * euros.cents} }),
).WithCodec(moneyCodec).WithAggregateLock()

func TestCodecServesEverySubscription(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	db := pgtest.Database(t)
	sqlDB := stdlib.OpenDBFromPool(db.Pool)
	defer sqlDB.Close()

	inEuros := paidInCents.Message(7, money{2})
	inEuros.Version = 2
	replaced := paidInCents.Message(7, money{})
	replaced.Data = json.RawMessage("400")
	err := pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
		_, err := PublishBatch(ctx, tx, []Message{placed1.Message(7, total1{100}), inEuros, paidInCents.Message(7, money{300}), replaced})
		return errors.Join(err, Schedule(ctx, tx, "", time.Unix(1, 0), paidInCents.Message(7, money{500})))
	})
	if err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	got := map[string][]money{}
	ways := subscriptionsOf(paidInCents, db.Pool, sqlDB, func(ctx context.Context, e *Event, data money) error {
		mu.Lock()
		defer mu.Unlock()
		way := "Subscribe"
		if c := dispatch.CompletionOf(ctx); c != nil {
			way = c.Subscriber
		}
		got[way] = append(got[way], data)
		if way != "Subscribe" && len(got[way]) == 1 { // The repeated transaction decodes anew.
			return &pgconn.PgError{Code: "40P01"}
		}
		return nil
	})
	w, err := NewWorker(Config{DatabaseURL: db.URL, Group: "billing"})
	if err != nil {
		t.Fatal(err)
	}
	for way, subscribe := range ways {
		_ = subscribe(w, way) // Drain returns the error.
	}
	if _, err := w.Drain(ctx); err != nil {
		t.Fatal(err)
	}
	want := []money{{100}, {200}, {300}, {400}, {500}}
	for way := range ways {
		slices.SortFunc(got[way], func(a, b money) int { return a.cents - b.cents })
		if distinct := slices.Compact(got[way]); !slices.Equal(distinct, want) {
			t.Errorf("%s got %v, want %v", way, distinct, want)
		}
	}
}

func TestCodecFailures(t *testing.T) {
	t.Parallel()
	for want, marshal := range map[string]func(money) ([]byte, error){
		"no currency":    func(money) ([]byte, error) { return nil, errors.New("no currency") },
		"panicked":       func(money) ([]byte, error) { panic("nil") },
		"is not JSON":    func(money) ([]byte, error) { return []byte(`1, "version": 2`), nil },
		"unexpected end": func(money) ([]byte, error) { return nil, nil },
		`\u0000`:         func(money) ([]byte, error) { return []byte(`"\u0000"`), nil },
	} {
		paid := Define[money]("Paid", "order").WithCodec(Codec[money]{Marshal: marshal, Unmarshal: moneyCodec.Unmarshal})
		err := Queue(t.Context(), &pgx.Batch{}, paid.Message(1, money{}))
		if !errors.Is(err, ErrInvalidMessage) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an invalid message with %q", err, want)
		}
	}

	_, err := paidInCents.Decode(&Event{Version: 3, Data: json.RawMessage(`{}`)})
	if _, hasCause := errors.AsType[*json.UnmarshalTypeError](err); !hasCause || !errors.Is(err, ErrDecode) {
		t.Errorf("got %v, want ErrDecode with the codec's error", err)
	}

	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "needs Unmarshal") {
			t.Errorf("got the panic %s, want one for the missing Unmarshal", got)
		}
	}()
	paidInCents.WithCodec(Codec[money]{Marshal: moneyCodec.Marshal})
}

func TestCodecWithoutMarshalTurnsOffOnlyTheChecksOfDecoding(t *testing.T) {
	t.Parallel()
	type ticket struct {
		Price big.Int
		Link  *url.URL
		Label string
	}
	changed := Define[ticket]("Changed", "ticket").WithCodec(Codec[ticket]{Unmarshal: func(text []byte) (v ticket, err error) {
		err = json.Unmarshal(text, &v)
		return v, err
	}})
	if _, err := changed.Decode(&Event{Version: 1, Data: json.RawMessage(`{"Price": 1, "Title": "a"}`)}); err != nil {
		t.Errorf("got %v, want no search for a rename", err)
	}
	text, _, err := changed.codec.Encode(ticket{Price: *big.NewInt(4200)})
	if !strings.Contains(string(text), "4200") {
		t.Errorf("got %s and %v, want the price", text, err)
	}
	err = Queue(t.Context(), &pgx.Batch{}, changed.Message(1, ticket{Link: &url.URL{User: url.User("jane")}}))
	if !errors.Is(err, ErrInvalidMessage) {
		t.Errorf("got %v, want a refusal of the login, which would be lost", err)
	}
}

func TestCodecHidesOnlyItsVersionsFromTheCatalogue(t *testing.T) {
	t.Parallel()
	anyJSON := reflect.TypeFor[json.RawMessage]()
	want := map[int]reflect.Type{1: reflect.TypeFor[total1](), 2: anyJSON, 3: anyJSON}
	if got := paidInCents.DataTypes(); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	plain := Define[money]("Paid", "order")
	plain.WithCodec(moneyCodec)
	if got := plain.DataTypes()[1]; got != reflect.TypeFor[money]() {
		t.Errorf("got %v, want money, because WithCodec returns a copy", got)
	}
}
