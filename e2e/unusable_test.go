package e2e_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/outboxtest"
)

// The tests with a real pool from pgxpool.New2 are in package newpool.

func onlyError[T any](_ T, err error) error { return err }

func TestUnusableConfigurationIsRefused(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	parsed, err := pgx.ParseConfig("host=/nowhere")
	expect.NoError(t, err)
	for _, config := range []*pgx.ConnConfig{nil, {}, {Config: parsed.Config}} {
		for _, err := range []error{
			migrations.Up(ctx, config, nil),
			migrations.DownAll(ctx, config),
			migrations.SetNotify(ctx, config, migrations.NotifyOff),
			onlyError(migrations.Down(ctx, config)),
			onlyError(migrations.Check(ctx, config)),
			onlyError(migrations.Status(ctx, config)),
			onlyError(migrations.Notify(ctx, config)),
		} {
			expect.Error(t, err, "pgx.ParseConfig")
		}
	}
	expect.Error(t, onlyError(outbox.NewWorker(outbox.Config{Pool: &pgxpool.Pool{}})), "pgxpool.NewWithConfig")
}

func TestPoolWithoutRuntimeParams(t *testing.T) {
	t.Parallel()
	config := pgtest.Database(t).Pool.Config()
	config.ConnConfig.RuntimeParams = nil
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	defer pool.Close()
	w, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	expect.NoError(t, err)
	expect.NoError(t, w.Subscribe("Paid", "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })))
	expect.NoError(t, w.DryRun(t.Context()))
}

func TestNilPoolIsAnError(t *testing.T) {
	t.Parallel()
	const want = "the pool or connection is nil"
	ctx := t.Context()
	paid := outbox.Define[int]("Paid", "order")
	for _, db := range []admin.DB{nil, (*pgxpool.Pool)(nil), (*pgx.Conn)(nil)} {
		for _, err := range []error{
			onlyError(outbox.PublishWithoutTransaction(ctx, db, paid.Message(1, 1))),
			onlyError(outbox.PublishSQLWithoutTransaction(ctx, (*sql.DB)(nil), paid.Message(1, 1))),
			onlyError(outbox.LookupPublicID(ctx, db, 1)),
			onlyError(outbox.LookupPublicIDSQL(ctx, (*sql.DB)(nil), 1)),
			onlyError(status.Look(ctx, db)),
			onlyError(admin.Archive(ctx, db, admin.ArchiveOptions{})),
			onlyError(actions.Pause(ctx, db, "billing/mail", actions.Order{})),
			onlyError(audit.Create(ctx, db)),
			audit.Check(ctx, db, true, true),
		} {
			expect.Error(t, err, want)
		}
		expect.Error(t, onlyError(outbox.PublishWithoutTransaction(ctx, db, outbox.Message{})), outbox.ErrInvalidMessage.Error())
		expect.Error(t, onlyError(inbox.New(inbox.Config{DB: db})), "DB is required")
	}

	db := outboxtest.New(t, nil)
	expect.NoError(t, onlyError(outbox.PublishWithoutTransaction(ctx, db, paid.Message(1, 1))))
	once := outbox.WithMaxAttempts(1)
	dead := outboxtest.Group("billing").DeadLetters(t, db, func(w *outbox.Worker) {
		_ = paid.SubscribeTxBatch(w, "pgx", nil, func(context.Context, pgx.Tx, *outbox.Event, int) error { return nil }, once)
		_ = paid.SubscribeSQLTx(w, "sql", nil, func(context.Context, *sql.Tx, *outbox.Event, int) error { return nil }, once)
	})
	expect.MustEqual(t, "failed subscribers", len(dead), 2)
	for _, d := range dead {
		expect.Equal(t, "the error of "+d.Subscriber, d.Error, want)
	}
}
