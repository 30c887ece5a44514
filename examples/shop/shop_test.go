package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/outboxtest"
)

func TestOnlyUnpaidOrdersGetAReminder(t *testing.T) {
	t.Parallel()
	const (
		punctual = 1
		justLate = 2
		unpaid   = 3
	)
	db := outboxtest.New(t, migrate)
	s := newShop(db.Pool, 72*time.Hour)
	for range 3 {
		if _, err := s.orders.place(t.Context(), "ana@example.com"); err != nil {
			t.Fatal(err)
		}
	}
	outboxtest.Group("billing").Deliver(t, db, s.billing.subscribe)

	for _, id := range []int64{punctual, justLate} {
		outboxtest.Advance(t, db, 36*time.Hour)
		if err := s.billing.pay(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	if due := outboxtest.Published(t, db, paymentDue); len(due) != 2 {
		t.Errorf("%d payments became due, want 2: the punctual one cancels its event", len(due))
	}
	outboxtest.Group("billing").Deliver(t, db, s.billing.subscribe)
	outboxtest.Group("orders").Deliver(t, db, s.orders.subscribe)
	outboxtest.Group("mail").Deliver(t, db, s.mail.subscribe)
	outboxtest.RequireSubscribed(t, db)

	got := make(map[int64][]string)
	for range len(s.mailbox) {
		l := <-s.mailbox
		got[l.ID] = append(got[l.ID], l.subject)
	}
	for id, last := range map[int64]string{punctual: shippedSubject, justLate: shippedSubject, unpaid: reminderSubject} {
		if want := []string{invoiceSubject, last}; !slices.Equal(got[id], want) {
			t.Errorf("order %d got %q, want %q", id, got[id], want)
		}
	}
}

func TestRun(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	err := run(ctx, db.URL, time.Second/2, &out)
	if text := out.String(); err != nil || !strings.Contains(text, `ben@example.com reads "Reminder`) || strings.Count(text, shippedSubject) != 2 {
		t.Errorf("%v:\n%s", err, text)
	}
}
