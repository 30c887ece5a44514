// Recovery runs 200 subscribers that fail at first, and then handle 200 events of 20 kB. It prints
// the largest live heap and the peak resident set size, both in KiB.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
)

const (
	subscribers = 200
	events      = 200
	aggregates  = 40
)

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Args[1])
	check(err)
	w, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "shop", Log: zerolog.Nop()})
	check(err)
	var calls, handled atomic.Int64
	handler := outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
		if calls.Add(1) <= subscribers*aggregates {
			return outbox.RetryAfter(3*time.Second, errors.New("not yet"))
		}
		handled.Add(1)
		return nil
	})
	for i := range subscribers {
		check(w.Subscribe("OrderPlaced", fmt.Sprint("s", i), handler))
	}
	go func() { log.Fatal(w.Run(ctx)) }()
	<-w.Ready()
	_, err = pool.Exec(ctx, `SELECT count(events.publish('order', i % $1, 'OrderPlaced', to_jsonb(repeat('a', 20000))))
		FROM generate_series(1, $2) i`, aggregates, events)
	check(err)

	time.AfterFunc(3*time.Minute, func() { log.Fatalf("only %d calls have succeeded", handled.Load()) })
	var live uint64
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for range time.Tick(10 * time.Millisecond) {
		metrics.Read(sample)
		live = max(live, sample[0].Value.Uint64())
		if handled.Load() >= subscribers*events {
			break
		}
	}
	status, err := os.ReadFile("/proc/self/status")
	check(err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	fmt.Println(live>>10, strings.Fields(peak)[0])
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
