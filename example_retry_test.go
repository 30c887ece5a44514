package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox"
)

// One queue is full. Its event waits without using up an attempt, and the events of other
// aggregates continue.
func ExampleBlocked() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	ctx, stop := context.WithCancel(context.Background())

	worker, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: databaseURL,
		Group:       "billing",
		Observer: outbox.Observer{Called: func(c outbox.Call) {
			fmt.Println(c.Error)
			fmt.Println("the attempt counts:", !c.Free)
			stop()
		}},
	})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("PaymentSucceeded", "queues", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			return outbox.Blocked(errors.New("the queue for payments is full"))
		}))
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// the queue for payments is full
	// the attempt counts: false
}

// This policy triples the delay after each failure, up to five minutes. Pass it to WithRetry, or
// set it as Config.Retry.
func ExampleBackOff() {
	policy := outbox.BackOff(func() backoff.BackOff {
		return backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(20*time.Second),
			backoff.WithMultiplier(3),
			backoff.WithMaxInterval(5*time.Minute),
			backoff.WithMaxElapsedTime(0),      // MaxAttempts ends the retries.
			backoff.WithRandomizationFactor(0), // Leave this out to get jitter.
		)
	})
	for attempt := 1; attempt <= 4; attempt++ {
		delay, _ := policy.Delay(attempt)
		fmt.Println(delay)
	}
	// Output:
	// 20s
	// 1m0s
	// 3m0s
	// 5m0s
}

// The first retries come after one minute and five minutes, plus up to 10% jitter.
func ExampleDefaultRetry() {
	for attempt := 1; attempt <= 2; attempt++ {
		delay, _ := outbox.DefaultRetry().Delay(attempt)
		fmt.Println("after attempt", attempt, "wait about", delay.Truncate(time.Minute))
	}
	// Output:
	// after attempt 1 wait about 1m0s
	// after attempt 2 wait about 5m0s
}
