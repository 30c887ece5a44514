package measure

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/migrations"
)

// publisher publishes one or more events in tx.
type publisher func(ctx context.Context, tx pgx.Tx) error

// smallMessage returns an event with 20 bytes of data and a new aggregate id.
func smallMessage() outbox.Message {
	return outbox.Message{AggregateType: "order", AggregateID: uuid.New(), EventType: "order.placed", Data: "xxxxxxxxxxxxxxxxxx"}
}

func publishSmall(ctx context.Context, tx pgx.Tx) error {
	_, err := outbox.Publish(ctx, tx, smallMessage())
	return err
}

// onEachConn calls do concurrently for every connection, and returns the first error.
func onEachConn(ctx context.Context, conns []*pgx.Conn, do func(context.Context, *pgx.Conn) error) error {
	all, ctx := errgroup.WithContext(ctx)
	for _, conn := range conns {
		all.Go(func() error { return do(ctx, conn) })
	}
	return all.Wait()
}

// prepare publishes and rolls back, so that each session has its statements prepared.
func prepare(ctx context.Context, conns []*pgx.Conn, publish publisher) error {
	return onEachConn(ctx, conns, func(ctx context.Context, conn *pgx.Conn) error {
		tx, err := conn.Begin(ctx)
		if err != nil {
			return err
		}
		return errors.Join(publish(ctx, tx), tx.Rollback(ctx))
	})
}

// commit runs publish in a transaction. It returns the times at which COMMIT was sent and
// acknowledged.
func commit(ctx context.Context, conn *pgx.Conn, publish publisher) (sent, acked time.Time, err error) {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return sent, acked, fmt.Errorf("publish: begin: %w", err)
	}
	if err := publish(ctx, tx); err != nil {
		return sent, acked, err
	}
	sent = time.Now()
	if err := tx.Commit(ctx); err != nil {
		return sent, acked, fmt.Errorf("publish: commit: %w", err)
	}
	return sent, time.Now(), nil
}

// published is an event that was committed.
type published struct {
	id    int64
	acked time.Time // when the server acknowledged the commit
}

func publishOne(ctx context.Context, conn *pgx.Conn) (p published, err error) {
	_, p.acked, err = commit(ctx, conn, func(ctx context.Context, tx pgx.Tx) (err error) {
		p.id, err = outbox.Publish(ctx, tx, smallMessage())
		return err
	})
	return p, err
}

// publishArm is one of the compared ways to publish, with its samples.
type publishArm struct {
	mode    migrations.NotifyMode
	publish publisher
	events  int // events per transaction

	rates   []float64 // events per second, one sample per slice
	commits stats.Durations
}

func (a *publishArm) rate() float64 { return stats.Median(a.rates) }

// publish measures the outbox's overhead for sessions that publish one event per transaction.
type publish struct{ sessions int }

func (p publish) run(ctx context.Context, t *trial) ([]Figure, error) {
	arm := func(mode migrations.NotifyMode) *publishArm {
		return &publishArm{mode: mode, publish: publishSmall, events: 1}
	}
	gated := arm(migrations.NotifyGated)
	off := arm(migrations.NotifyOff)
	always := arm(migrations.NotifyAlways)
	if err := takeTurns(ctx, t, p, off, always, gated); err != nil {
		return nil, err
	}
	figures := []Figure{
		Compare("commits/s", gated.rate(), off.rate()),
		{Unit: "always-commits/s", Value: always.rate()},
		{Unit: "ratio-always", Value: ratio(gated.rate(), always.rate())},
	}
	figures = append(figures, percentiles(&gated.commits, &off.commits)...)
	return append(
		figures,
		Figure{Unit: "always-p50-us", Value: always.commits.At(50), Detail: true},
		Figure{Unit: "always-p99-us", Value: always.commits.At(99), Detail: true},
	), nil
}

// publishBatch measures one session that calls PublishBatch. Its value is the batch size. The floor
// is a single INSERT of the same rows, without validation or encoding.
type publishBatch int

func (size publishBatch) run(ctx context.Context, t *trial) ([]Figure, error) {
	batch := &publishArm{mode: migrations.NotifyGated, publish: size.publish, events: int(size)}
	floor := &publishArm{mode: migrations.NotifyOff, publish: size.insert, events: int(size)}
	if err := takeTurns(ctx, t, publish{sessions: 1}, floor, batch); err != nil {
		return nil, err
	}
	return []Figure{Compare("events/s", batch.rate(), floor.rate())}, nil
}

func (size publishBatch) publish(ctx context.Context, tx pgx.Tx) error {
	messages := make([]outbox.Message, size)
	for i := range messages {
		messages[i] = smallMessage()
	}
	_, err := outbox.PublishBatch(ctx, tx, messages)
	return err
}

func (size publishBatch) insert(ctx context.Context, tx pgx.Tx) error {
	aggregates := make([]uuid.UUID, size)
	for i := range aggregates {
		aggregates[i] = uuid.New()
	}
	_, err := tx.Exec(ctx, `
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', id, 'order.placed', '{"version": 1, "data": "xxxxxxxxxxxxxxxxxx"}' FROM unnest($1::uuid[]) id`, aggregates)
	return err
}

// takeTurns measures the arms alternately, on the same sessions.
func takeTurns(ctx context.Context, t *trial, p publish, arms ...*publishArm) error {
	const slices = 3
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return err
	}
	conns, err := t.connect(ctx, db, p.sessions)
	if err != nil {
		return err
	}
	length := t.budget / time.Duration(slices*len(arms))
	for range slices {
		for _, a := range arms {
			if err := a.runSlice(ctx, &trial{server: t.server, budget: length}, db, conns); err != nil {
				return err
			}
		}
	}
	return nil
}

// runSlice publishes in all sessions as fast as possible, while a worker delivers the events.
func (a *publishArm) runSlice(ctx context.Context, t *trial, db *Database, conns []*pgx.Conn) (err error) {
	defer func() { err = errors.Join(err, t.end()) }()
	if err := db.setNotify(ctx, a.mode); err != nil {
		return err
	}
	_, err = t.worker(ctx, db, ignore, outbox.Config{})
	if err != nil {
		return err
	}
	if err := prepare(ctx, conns, a.publish); err != nil {
		return err
	}
	var events atomic.Int64
	began := time.Now()
	err = onEachConn(ctx, conns, func(ctx context.Context, conn *pgx.Conn) error {
		for first := true; first || time.Since(began) < t.budget; first = false {
			sent, acked, err := commit(ctx, conn, a.publish)
			if err != nil {
				return err
			}
			a.commits.Add(acked.Sub(sent))
			events.Add(int64(a.events))
		}
		return nil
	})
	if err != nil {
		return err
	}
	a.rates = append(a.rates, float64(events.Load())/time.Since(began).Seconds())
	return db.waitPublished(ctx)
}
