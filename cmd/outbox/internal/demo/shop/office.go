package shop

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

// officeRetryAfter is the delay before a third attempt. It is long, so that the user has time to
// find a failure in the console and retry it.
const officeRetryAfter = 30 * time.Minute

// openOffice gives the console something to show: three more subscribers, and scheduled events.
// Each subscriber fails the first attempts of a few events, so a retry in the console succeeds.
func openOffice(ctx context.Context, pool *pgxpool.Pool, worker *outbox.Worker) error {
	return errors.Join(
		worker.Subscribe(outbox.AnyType, "ledger", outbox.Typed(book)),
		worker.Subscribe("InvoiceSent", "mail", outbox.Typed(mail)),
		worker.Subscribe("InvoicePaid", "warehouse", outbox.Typed(ship)),
		pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return scheduleSurveys(ctx, tx) }),
	)
}

// book fails the first event of one invoice, which blocks the later events of that invoice.
func book(_ context.Context, e *outbox.Event, i invoice) error {
	if i.Number == 1 && e.Type == "InvoiceWritten" && e.Attempt <= 2 {
		return errors.New("the accounting period is closed")
	}
	return nil
}

// mail rejects two events permanently, so that they become dead letters.
func mail(_ context.Context, e *outbox.Event, i invoice) error {
	if (i.Number == 2 || i.Number == 17) && e.Attempt == 1 {
		return outbox.Undeliverable(errors.New("the customer has no e-mail address"))
	}
	return nil
}

// ship fails every fifth invoice.
func ship(_ context.Context, e *outbox.Event, i invoice) error {
	if i.Number%5 == 2 && e.Attempt <= 2 {
		return errors.New("500 upstream connect error")
	}
	return nil
}

// scheduleSurveys schedules three events that are due in two weeks.
func scheduleSurveys(ctx context.Context, tx pgx.Tx) error {
	for number := 1; number <= 3; number++ {
		i := invoice{Number: number}
		survey := outbox.Message{AggregateType: "invoice", AggregateID: i.id(), EventType: "SurveyDue", Data: i}
		err := outbox.Schedule(ctx, tx, fmt.Sprint("survey/", number), time.Now().AddDate(0, 0, 14), survey)
		if err != nil {
			return err
		}
	}
	return nil
}
