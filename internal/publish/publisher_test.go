package publish_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// txWithConn replaces the method Conn of a transaction, as mocks do.
type txWithConn struct {
	pgx.Tx
	conn func() *pgx.Conn
}

func (tx txWithConn) Conn() *pgx.Conn { return tx.conn() }

func TestPublishNeedsOnlyTheMethodsOfTx(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := context.Background()
	m := outbox.Define[int]("Paid", "order").Message(1, 4200)
	for name, conn := range map[string]func() *pgx.Conn{
		"panics":                      func() *pgx.Conn { panic("a mock has no connection") },
		"returns nil":                 func() *pgx.Conn { return nil },
		"returns an empty connection": func() *pgx.Conn { return &pgx.Conn{} },
	} {
		var publisher string
		err := pgx.BeginFunc(ctx, db.Pool, func(inner pgx.Tx) error {
			tx := txWithConn{inner, conn}
			id, oneErr := outbox.Publish(ctx, tx, m)
			_, batchErr := outbox.PublishBatch(ctx, tx, []outbox.Message{m})
			scheduleErr := outbox.Schedule(ctx, tx, "", time.Now(), m)
			readErr := tx.QueryRow(ctx, "SELECT payload #>> '{metadata,publisher}' FROM events.outbox WHERE id = $1", id).Scan(&publisher)
			return errors.Join(oneErr, batchErr, scheduleErr, readErr)
		})
		if err != nil || publisher != executable {
			t.Errorf("if Conn %s: got the publisher %q and the error %v, want the executable's name", name, publisher, err)
		}
	}
}

func TestMetadataDependsOnTheConnection(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	for application, want := range map[string]string{"shop": "shop", "": executable, "outbox/owner": executable} {
		execute(t, conn, "SET application_name = '"+application+"'")
		ids, err := publishAll(t.Context(), conn, booked.Message("東京", 0))
		expect.NoError(t, err)
		got := metadataOf(t, conn, ids[0])
		expect.Equal(t, fmt.Sprintf("publisher for the application_name %q", application), got.Publisher, want)
	}
}
