package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
)

// paymentInterval is the pause between two payments of the background load.
const paymentInterval = 50 * time.Millisecond

// customers use the API during the whole test. Every request must succeed.
type customers struct {
	t      *testing.T
	apiURL string
	stop   func() // ends the background load, and waits for its last request

	mu       sync.Mutex
	payments []transfer // those of the background load and of pay
}

// startCustomers starts the background load.
func startCustomers(t *testing.T, api *process) *customers {
	c := &customers{t: t, apiURL: "http://" + api.httpAddr}
	ctx, cancel := context.WithCancel(context.Background())
	var load sync.WaitGroup
	load.Go(func() { c.keepPaying(ctx) })
	c.stop = func() {
		cancel()
		load.Wait()
	}
	t.Cleanup(c.stop)
	return c
}

func (c *customers) keepPaying(ctx context.Context) {
	subscriptions := make([]uuid.UUID, 20)
	for i := range subscriptions {
		subscriptions[i] = uuid.New()
	}
	ticker := time.NewTicker(paymentInterval)
	defer ticker.Stop()
	for i := 0; ctx.Err() == nil; i++ {
		c.pay(paymentOf(subscriptions[i%len(subscriptions)]))
		<-ticker.C
	}
}

func paymentOf(subscription uuid.UUID) transfer {
	return transfer{ID: uuid.New(), SubscriptionID: subscription, Amount: 4200}
}

// newPayment returns a payment of a subscription that has no other events.
func newPayment() transfer { return paymentOf(uuid.New()) }

func (c *customers) post(path string, t transfer) {
	err := postTransfer(context.Background(), c.apiURL+path, t)
	if err != nil {
		c.t.Errorf("POST %s: %v", path, err)
	}
}

// pay makes a payment that must be delivered by the end of the test.
func (c *customers) pay(payment transfer) transfer {
	c.post("/payments", payment)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.payments = append(c.payments, payment)
	return payment
}

func (c *customers) refund() transfer {
	refund := transfer{ID: uuid.New(), SubscriptionID: uuid.New(), Amount: -4200}
	c.post("/refunds", refund)
	return refund
}

// paid returns the payments so far.
func (c *customers) paid() []transfer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.payments)
}
