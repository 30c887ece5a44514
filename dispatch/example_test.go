package dispatch_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func Example() {
	type payment struct {
		Amount int `json:"amount"`
	}
	d, err := dispatch.New(dispatch.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	err = errors.Join(
		d.Subscribe("PaymentSucceeded", "receipt", dispatch.Typed(
			func(_ context.Context, _ *event.Event, p payment) error {
				fmt.Println("receipt for", p.Amount)
				return nil
			})),
		d.Subscribe(dispatch.AnyType, "audit", dispatch.HandlerFunc(
			func(context.Context, *event.Event) error {
				return dispatch.RetryAfter(time.Minute, errors.New("audit is down for maintenance"))
			}), dispatch.WithTimeout(5*time.Second)),
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	e := &event.Event{ID: 1, Type: "PaymentSucceeded", Data: json.RawMessage(`{"amount": 990}`), Attempt: 1}
	for _, subscriber := range d.Audience(e.Type) {
		out := d.Dispatch(context.Background(), subscriber, e)
		fmt.Printf("%s: %s %s %q\n", d.Subscribers()[subscriber], out.Kind, out.Delay, out.Error)
	}
	// Output:
	// receipt for 990
	// receipt: delivered 0s ""
	// audit: retry 1m0s "audit is down for maintenance"
}

func ExampleBackOff() {
	policy := dispatch.BackOff(func() backoff.BackOff {
		return backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(10*time.Second), backoff.WithMultiplier(3), backoff.WithRandomizationFactor(0),
			backoff.WithMaxInterval(time.Hour),
			backoff.WithMaxElapsedTime(0), // MaxAttempts is the limit
		)
	})
	for attempt := range 4 {
		fmt.Println(policy.Delay(attempt + 1))
	}
	// Output:
	// 10s true
	// 30s true
	// 1m30s true
	// 4m30s true
}
