package outboxtest_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

type payment struct {
	Order  int  `json:"order"`
	Amount int8 `json:"amount"`
}

// subscribeEveryKind subscribes each kind of typed handler to Paid. The names of those that use a
// definition begin with "defined".
func subscribeEveryKind(w *outbox.Worker, db *outboxtest.DB, sqlDB *sql.DB) (subscribers int) {
	plain := func(context.Context, *outbox.Event, payment) error { return nil }
	onPGX := func(context.Context, pgx.Tx, *outbox.Event, payment) error { return nil }
	onSQL := func(context.Context, *sql.Tx, *outbox.Event, payment) error { return nil }
	paid := outbox.Define[payment]("Paid", "order", outbox.Version(2), outbox.LiftFrom(1, func(p payment) payment { return p }))
	once := outbox.WithMaxAttempts(1)
	errs := []error{
		w.Subscribe("Paid", "typed", outbox.Typed(plain), once),
		w.Subscribe("Paid", "tx", outbox.TypedTx(db.Pool, onPGX), once),
		w.Subscribe("Paid", "sql", outbox.TypedSQLTx(sqlDB, onSQL), once),
		w.Subscribe("Paid", "batch", outbox.TypedTxBatch(db.Pool, onPGX), once),
		w.Subscribe("Paid", "sql-batch", outbox.TypedSQLTxBatch(sqlDB, onSQL), once),
		paid.Subscribe(w, "defined", plain, once),
		paid.SubscribeTx(w, "defined-tx", db.Pool, onPGX, once),
		paid.SubscribeSQLTx(w, "defined-sql", sqlDB, onSQL, once),
		paid.SubscribeTxBatch(w, "defined-batch", db.Pool, onPGX, once),
		paid.SubscribeSQLTxBatch(w, "defined-sql-batch", sqlDB, onSQL, once),
	}
	return len(errs) // Run returns the errors again.
}

// A team meets these failures in its tests, with their cure and without a value of the data.
func TestDataThatWouldBeMisreadFailsEveryKindOfHandler(t *testing.T) {
	t.Parallel()
	const (
		valid       = `{"order": 4711, "amount": 1}`
		renamed     = `{"order": 4711, "total": 1}`
		renameCure  = "tag the field Amount omitzero"
		versionCure = "subscribe through a definition"
		tooLarge    = "amount is a number that does not fit int8"
	)
	events := []struct {
		aggregateType  string
		version        int
		data           string
		typed, defined string // a part of the error, or "" if the event is delivered
	}{
		{"order", 1, valid, "", ""},
		{"order", 1, renamed, renameCure, renameCure},
		{"order", 2, renamed, versionCure, renameCure},
		{"order", 2, valid, versionCure, ""},
		{"plan", 1, valid, "", "has the aggregate type plan, but is defined for order"},
		{"order", 1, `{"amount": 4711}`, tooLarge, tooLarge},
	}
	db := outboxtest.New(t, nil)
	sqlDB := stdlib.OpenDBFromPool(db.Pool)
	defer sqlDB.Close()
	for i, e := range events {
		publish(t, db, outbox.Message{
			AggregateType: e.aggregateType, AggregateID: outbox.AggregateID(e.aggregateType, i),
			EventType: "Paid", Version: e.version, Data: json.RawMessage(e.data),
		})
	}

	var subscribers int
	dead := outboxtest.DeadLetters(t, db, func(w *outbox.Worker) {
		subscribers = subscribeEveryKind(w, db, sqlDB)
	})
	failures := make([]int, len(events))
	for _, d := range dead {
		failures[d.ID-1]++
		want := events[d.ID-1].typed
		if strings.HasPrefix(d.Subscriber, "defined") {
			want = events[d.ID-1].defined
		}
		if want == "" || !strings.Contains(d.Error, want) || strings.Contains(d.Error, "4711") {
			t.Errorf("event %d, %s: error = %q, want %q and no value", d.ID, d.Subscriber, d.Error, want)
		}
	}
	half := subscribers / 2
	if got, want := fmt.Sprint(failures), fmt.Sprint([]int{0, subscribers, subscribers, half, half, subscribers}); got != want {
		t.Errorf("dead letters per event = %s, want %s", got, want)
	}
}
