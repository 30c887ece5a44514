package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

type (
	total1 struct{ Cents int }
	total2 struct{ Amount, Currency string }
	total3 struct{ Net, Currency string }
)

var (
	liftCents = LiftFrom(1, func(t total1) total2 {
		return total2{fmt.Sprintf("%d.%02d", t.Cents/100, t.Cents%100), "EUR"}
	})
	liftNet = LiftFrom(2, func(t total2) total3 { return total3{t.Amount, t.Currency} })

	placed1 = Define[total1]("OrderPlaced", "order")
	placed2 = Define[total2]("OrderPlaced", "order", Version(2), liftCents)
	placed3 = Define[total3]("OrderPlaced", "order", Version(3), liftCents, liftNet)
	later3  = Define[total3]("OrderPlaced", "order", Version(3), liftNet)
)

// TestDefinition publishes events in three versions, as three builds of a service would. The
// handler receives all of them in the newest version.
func TestDefinition(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := PublishBatch(t.Context(), tx, []Message{placed1.Message(7, total1{4200}), placed2.Message(7, total2{"43.00", "CHF"}), placed3.Message(7, total3{"44.00", "SEK"})})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	worker, err := NewWorker(Config{DatabaseURL: db.URL})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var mu sync.Mutex
	var got, inTx []string
	note := func(list *[]string, e *Event, data total3) error {
		mu.Lock()
		defer mu.Unlock()
		*list = append(*list, fmt.Sprint(e.Version, data))
		if len(got)+len(inTx) == 6 {
			stop()
		}
		return nil
	}
	_ = errors.Join(
		placed3.Subscribe(worker, "receipts", func(_ context.Context, e *Event, data total3) error { return note(&got, e, data) }),
		placed3.SubscribeTx(worker, "ledger", db.Pool, func(ctx context.Context, tx pgx.Tx, e *Event, data total3) error {
			return note(&inTx, e, data)
		}),
	)
	if err := worker.Run(ctx); err != nil {
		t.Fatal(err)
	}
	want := "3 {42.00 EUR} 3 {43.00 CHF} 3 {44.00 SEK}"
	a := strings.Join(got, " ")
	b := strings.Join(inTx, " ")
	if a != want || b != want {
		t.Errorf("got %s and %s", a, b)
	}
}

// Each event fails once after its write. Only the write of the second attempt may remain.
func TestDefinitionSubscribeSQLTx(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE ledger (n serial, entry text)")
	ledger := stdlib.OpenDBFromPool(db.Pool)
	t.Cleanup(func() { _ = ledger.Close() })

	worker, err := NewWorker(Config{DatabaseURL: db.URL, Group: "billing", Retry: Ladder(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	book := func(ctx context.Context, tx *sql.Tx, e *Event, data total3) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO ledger (entry) VALUES ($1)", fmt.Sprint(e.Attempt, data))
		if err == nil && e.Attempt == 1 {
			return errors.New("failed after the write")
		}
		return err
	}
	err = placed3.SubscribeSQLTx(worker, "ledger", ledger, book, WithRetry(Ladder(time.Millisecond)))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, worker)

	err = pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := PublishBatch(t.Context(), tx, []Message{
			placed1.Message(7, total1{4200}),
			Define[total3]("OrderRefunded", "order").Message(7, total3{"1.00", "EUR"}),
			placed3.Message(7, total3{"44.00", "SEK"}),
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, func() error {
		var got string
		err := ledger.QueryRow("SELECT string_agg(entry, ', ' ORDER BY n) FROM ledger").Scan(&got)
		if err == nil && got != "2 {42.00 EUR}, 2 {44.00 SEK}" {
			return fmt.Errorf("the ledger has %s", got)
		}
		return err
	})
}

// An event of a version that this build cannot decode waits for a build that can.
func TestDefinitionOfAnotherVersion(t *testing.T) {
	t.Parallel()
	handler := later3.withLifts(HandlerFunc(func(context.Context, *Event) error { return nil }))
	for version, says := range map[int]string{0: "has version 0", 1: "this program supports only versions 2 to 3", 2: "", 3: "", 4: "has version 4"} {
		err := handler.Handle(t.Context(), &Event{Type: "OrderPlaced", Version: version, Data: []byte(`{"Amount": "1", "Net": "1", "Currency": "EUR"}`)})
		if says == "" && err != nil || says != "" && (!errors.Is(err, ErrDecode) || !strings.Contains(err.Error(), says)) {
			t.Errorf("version %d: %v", version, err)
		}
	}
}

func TestDeletingLiftsKeepsTheVersion(t *testing.T) {
	t.Parallel()
	lifts := []Lift{liftCents, liftNet}
	for deleted := range len(lifts) + 1 {
		publisher := Define[total3]("OrderPlaced", "order", append([]DefineOption{Version(3)}, lifts[deleted:]...)...)
		expect.Equal(t, "the published version", publisher.Message(7, total3{}).Version, 3)
		expect.Equal(t, "the number of known versions", len(publisher.DataTypes()), 3-deleted)
		for version := 1; version <= 4; version++ {
			_, err := publisher.Decode(&Event{Version: version, Data: []byte(`{"Cents": 1, "Amount": "1", "Net": "1", "Currency": "EUR"}`)})
			if known := deleted < version && version <= 3; known != (err == nil) {
				t.Errorf("without %d lifts, version %d: got the error %v, want one: %t", deleted, version, err, !known)
			}
		}
	}
}

var errQuoted = errors.New("rejected")

// quoting is a string whose marshaler quotes it in an error.
type quoting struct{ Text string }

func (q quoting) MarshalText() ([]byte, error) { return nil, fmt.Errorf("%w: %s", errQuoted, q.Text) }
func (q *quoting) UnmarshalText([]byte) error  { return nil }

func TestErrorsOfCodecsAndLiftsQuoteNoData(t *testing.T) {
	t.Parallel()
	toValue := Define[quoting]("Paid", "order", Version(2), LiftFrom(1, func(s string) quoting { return quoting{s} }))
	toKey := Define[map[quoting]int]("Paid", "order", Version(2), LiftFrom(1, func(s string) map[quoting]int { return map[quoting]int{{s}: 1} }))
	coded := toValue.WithCodec(Codec[quoting]{
		Marshal:   quoting.MarshalText,
		Unmarshal: func(text []byte) (quoting, error) { return quoting{}, fmt.Errorf("%w: %s", errQuoted, text) },
	})
	errorOf := func(_ any, err error) error { return err }
	first := &Event{Version: 1, Data: []byte(`"zebra"`)}
	second := &Event{Version: 2, Data: first.Data}
	for name, err := range map[string]error{
		"a marshaler":         errorOf(toValue.Decode(first)),
		"a key's marshaler":   errorOf(toKey.Decode(first)),
		"a codec's Marshal":   errorOf(coded.Decode(first)),
		"a codec's Unmarshal": errorOf(coded.Decode(second)),
	} {
		if !errors.Is(err, errQuoted) || strings.Contains(err.Error(), "zebra") {
			t.Errorf("%s: error = %v, want its cause wrapped, and no value", name, err)
		}
	}
}

func TestDefineRefuses(t *testing.T) {
	t.Parallel()
	for says, define := range map[string]func(){
		`define "": the event type is empty`:                      func() { Define[total1]("", "order") },
		"the aggregate type is empty":                             func() { Define[total1]("OrderPlaced", "") },
		"lift 2 is from version 1: give":                          func() { Define[total3]("OrderPlaced", "order", liftNet, liftCents) },
		"makes a outbox.total2, but version 2 is a outbox.total3": func() { Define[total3]("OrderPlaced", "order", liftCents) },
		"states no version: add outbox.Version(3)":                func() { Define[total3]("OrderPlaced", "order", liftCents, liftNet) },
		"states version 2, but its lifts lead to version 3":       func() { Define[total3]("OrderPlaced", "order", Version(2), liftNet) },
		"states version 3, but its lifts lead to version 2":       func() { Define[total2]("OrderPlaced", "order", liftCents, Version(3)) },
		"states the versions [0]":                                 func() { Define[total1]("OrderPlaced", "order", Version(0)) },
		"states the versions [2 3]":                               func() { Define[total1]("OrderPlaced", "order", Version(2), Version(3)) },
	} {
		func() {
			defer func() {
				if text := fmt.Sprint(recover()); !strings.Contains(text, says) {
					t.Errorf("says %q, not %q", text, says)
				}
			}()
			define()
		}()
	}
}

func TestDefinitionMessage(t *testing.T) {
	t.Parallel()
	order := uuid.New()
	for key, want := range map[any]uuid.UUID{order: order, order.String(): order, 42: AggregateID("order", 42), "cus_9": AggregateID("order", "cus_9")} {
		m := placed3.Message(key, total3{})
		if m.AggregateID != want || m.AggregateType != "order" || m.EventType != "OrderPlaced" || m.Version != 3 {
			t.Errorf("%v: %+v", key, m)
		}
	}
	for key, says := range map[any]string{nil: "aggregate_id: is a <nil>", 1.5: "is a float64: name the aggregate by", uuid.Nil: "is the nil UUID"} {
		_, err := Publish(t.Context(), neverQueried{t: t}, placed3.Message(key, total3{}))
		invalid, ok := errors.AsType[*InvalidMessageError](err)
		if !ok || len(invalid.Fields) != 1 || !strings.Contains(err.Error(), says) {
			t.Errorf("%v: %v", key, err)
		}
	}
}

func TestSubscribeRefusesTwoAggregateTypesForOneEventType(t *testing.T) {
	t.Parallel()
	// A definition that is marked ! must be refused. One that is marked ? has no subscriber name.
	for _, definitions := range []string{
		"Cancelled/order Cancelled/order",
		"Cancelled/order Paid/plan",
		"Cancelled/order !Cancelled/plan Cancelled/order !Cancelled/plan",
		"Cancelled/order Paid/order !Cancelled/plan !Paid/plan",
		"?Cancelled/plan Cancelled/order",
	} {
		t.Run(definitions, func(t *testing.T) {
			w, err := NewWorker(Config{DatabaseURL: "postgres://localhost/shop", Group: "shop"})
			expect.NoError(t, err)
			for i, names := range strings.Fields(definitions) {
				eventType, aggregateType, _ := strings.Cut(strings.TrimLeft(names, "!?"), "/")
				subscriber := fmt.Sprint(i)
				if names[0] == '?' {
					subscriber = ""
				}
				err := Define[total1](eventType, aggregateType).
					SubscribeTx(w, subscriber, &pgx.Conn{}, func(context.Context, pgx.Tx, *Event, total1) error { return nil })
				switch names[0] {
				case '?':
				case '!':
					const want = "defined for both the aggregate types order and plan"
					expect.Equal(t, "names both types", strings.Contains(fmt.Sprint(err), want), true)
					expect.Equal(t, "handlers of the refused subscriber", w.transactional.Handlers(subscriber), 0)
					expect.Equal(t, "is kept for Run", slices.Contains(w.subscribeErrs, err), true)
				default:
					expect.NoError(t, err)
				}
			}
		})
	}
}

func TestDefinitionFailsAnotherAggregateType(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		aggregateType, source string
		fails                 bool
	}{
		"its own":                 {"order", "", false},
		"another":                 {"plan", "", true},
		"its own in another case": {"Order", "", true},
		"received":                {"/billing", "/billing", false},
	} {
		for version, data := range map[int]string{1: `{"Cents": 1}`, 3: `{"Net": "1"}`} {
			e := &Event{AggregateType: tt.aggregateType, Version: version, Data: []byte(data)}
			e.Metadata.Source = tt.source
			_, err := placed3.Decode(e)
			if tt.fails != (err != nil) || tt.fails && !errors.Is(err, ErrDecode) {
				t.Errorf("%s, version %d: error = %v, want ErrDecode: %t", name, version, err, tt.fails)
			}
		}
	}
}
