package peers

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"
)

const (
	// floorSchema also disables full scans, which a plan cached for the empty table would keep.
	floorSchema = `CREATE TABLE queue (id BIGSERIAL PRIMARY KEY, payload JSONB NOT NULL);
		DO $$ BEGIN
			EXECUTE format('ALTER DATABASE %I SET enable_seqscan = off', current_database());
		END $$`
	floorInsert = "WITH added AS (INSERT INTO queue (payload) SELECT unnest($1::jsonb[])) SELECT pg_notify('queue', '')"
	floorDelete = "DELETE FROM queue WHERE id = ANY ($1)"
	// floorPage is how many events the floor reads at once.
	floorPage = 1000
	// floorBatch is how many events share a commit, unless the scene gives each its own.
	floorBatch = 50
)

// floorSystem is the baseline for consumers: a minimal queue without order, retries, groups or
// history. One session waits for NOTIFY and reads events. As many connections as TypedTx uses
// handle and delete them.
type floorSystem struct {
	setup
	pool  *pgxpool.Pool
	batch int // the maximum number of events that share a commit
}

type floorEvent struct {
	ID      int64
	Payload []byte
}

// floorOf returns the floor in the scene of c.
func floorOf(c candidate, batch int) candidate {
	c.peer = "floor"
	c.open = floorSystem{batch: batch}.open
	return c
}

func (s floorSystem) open(ctx context.Context, at setup) (_ system, err error) {
	if !at.migrated {
		err = execOnce(ctx, at.address, floorSchema)
		if err != nil {
			return nil, err
		}
	}
	s.setup = at
	s.pool, err = at.newPool(ctx, servicePool)
	return s, err
}

func (s floorSystem) close() { s.pool.Close() }

func (floorSystem) anyPending() string { return "SELECT max(id) IS NOT NULL FROM queue" }

func (s floorSystem) publish(ctx context.Context, tx pgx.Tx, n int) error {
	return s.publishMany(ctx, tx, []int{n})
}

func (s floorSystem) publishMany(ctx context.Context, tx pgx.Tx, events []int) error {
	var payloads []string
	for _, n := range events {
		text, err := s.work.encode(n)
		if err != nil {
			return err
		}
		payloads = append(payloads, string(text))
	}
	_, err := tx.Exec(ctx, floorInsert, payloads)
	return err
}

func (s floorSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	conn, err := pgx.Connect(ctx, s.address)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(s.consume(running, conn, handle), conn.Close(ctx)) }()
	return func() error { cancel(); return <-ended }, nil
}

func (s floorSystem) consume(running context.Context, conn *pgx.Conn, handle handler) error {
	ctx := context.WithoutCancel(running)
	_, err := conn.Exec(ctx, "LISTEN queue")
	for err == nil && running.Err() == nil {
		var events int
		events, err = s.deliverPage(ctx, conn, handle)
		if err == nil && events < floorPage {
			_, _ = conn.WaitForNotification(running) // The next query reports a lost connection.
		}
	}
	return err
}

// deliverPage delivers the oldest events, and returns their number.
func (s floorSystem) deliverPage(ctx context.Context, conn *pgx.Conn, handle handler) (int, error) {
	rows, _ := conn.Query(ctx, "SELECT id, payload FROM queue ORDER BY id LIMIT $1", floorPage)
	page, err := pgx.CollectRows(rows, pgx.RowToStructByPos[floorEvent])
	if err != nil {
		return 0, err
	}
	var handlers errgroup.Group
	handlers.SetLimit(servicePool / 2)
	for events := range slices.Chunk(page, s.batch) {
		handlers.Go(func() error { return s.deliver(ctx, events, handle) })
	}
	return len(page), handlers.Wait()
}

// deliver handles events, and deletes them with one commit.
func (s floorSystem) deliver(ctx context.Context, events []floorEvent, handle handler) error {
	var ids []int64
	var orders []int
	for _, e := range events {
		n, err := s.work.decode(e.Payload)
		if err != nil {
			return err
		}
		ids = append(ids, e.ID)
		orders = append(orders, n)
	}
	if s.work == transactional {
		return s.write(ctx, ids, orders, handle)
	}
	for _, n := range orders {
		handle(n)
	}
	var batch pgx.Batch
	batch.Queue("SELECT set_config('synchronous_commit', 'off', true)") // as Outbox records outcomes
	batch.Queue(floorDelete, ids)
	return s.pool.SendBatch(ctx, &batch).Close()
}

// write inserts a row for each order, in the transaction that deletes their events. The deletion
// shares its round trip with BEGIN, as Outbox's receipt does.
func (s floorSystem) write(ctx context.Context, ids []int64, orders []int, handle handler) error {
	conn, err := s.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release() // closes a connection that is left in a transaction
	var begin pgx.Batch
	begin.Queue("BEGIN")
	begin.Queue(floorDelete, ids)
	err = conn.SendBatch(ctx, &begin).Close()
	if err != nil {
		return err
	}
	for _, n := range orders {
		_, err = conn.Exec(ctx, insertEffect, n)
		if err != nil {
			return err
		}
	}
	_, err = conn.Exec(ctx, "COMMIT")
	if err != nil {
		return err
	}
	for _, n := range orders {
		handle(n)
	}
	return nil
}
