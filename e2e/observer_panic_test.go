package e2e_test

import (
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// A panic in any callback is logged once, and the worker continues.
func TestObserverPanics(t *testing.T) {
	t.Parallel()
	for field := range reflect.TypeFor[outbox.Observer]().Fields() {
		if field.Type.Kind() != reflect.Func {
			continue
		}
		t.Run(field.Name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			var calls atomic.Int64
			callback := reflect.MakeFunc(field.Type, func([]reflect.Value) []reflect.Value {
				call := calls.Add(1)
				panic(fmt.Sprint("bug ", call))
			})
			observer := outbox.Observer{SampleInterval: 20 * time.Millisecond}
			reflect.ValueOf(&observer).Elem().FieldByIndex(field.Index).Set(callback)
			_, handler := collect()
			w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Observer: observer}, func(w *outbox.Worker) {
				_ = w.Subscribe("Paid", "ledger", handler)
			})

			for n := range 3 {
				publish1(t, db.Pool, newMessage("Unwanted"))
				publish1(t, db.Pool, newMessage("Paid"))
				eventually(t, db.Pool, n+1, "event_type = 'Paid' AND "+isDelivered)
			}
			pgtest.Eventually(t, func() error {
				if got := calls.Load(); got < 3 && field.Name != "Attached" {
					return fmt.Errorf("got %d calls, want at least 3", got)
				}
				return nil
			})
			_ = w.stop() // The cleanup reports the error.

			for _, text := range []string{"observer_panicked", `"callback":"` + field.Name, "panic: bug", `"stack":`} {
				expect.Equal(t, "log lines with "+text, strings.Count(w.log.String(), text), 1)
			}
		})
	}
}
