package outboxtest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

// BenchmarkNew measures creating a fresh database and running its first statement.
func BenchmarkNew(b *testing.B) {
	outboxtest.New(b, migrate) // starts the server and makes the template
	var took []time.Duration
	for b.Loop() {
		began := time.Now()
		db := outboxtest.New(b, migrate)
		if _, err := db.Exec(b.Context(), "INSERT INTO orders VALUES (1, 42)"); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	report(b, took)
}

// BenchmarkDeliver measures a worker that starts, delivers one event, and stops.
func BenchmarkDeliver(b *testing.B) {
	db := outboxtest.New(b, nil)
	var took []time.Duration
	for b.Loop() {
		if _, err := outbox.PublishWithoutTransaction(b.Context(), db, placed.Message(1, order{Total: 42})); err != nil {
			b.Fatal(err)
		}
		began := time.Now()
		outboxtest.Deliver(b, db, func(w *outbox.Worker) {
			_ = placed.Subscribe(w, "payments", func(context.Context, *outbox.Event, order) error { return nil })
		})
		took = append(took, time.Since(began))
	}
	report(b, took)
}

func report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "ms-median")
	b.ReportMetric(float64(took[len(took)*9/10].Microseconds())/1000, "ms-p90")
}
