package deploys

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// insert publishes the event of a step, and leaves the transaction open. At REPEATABLE READ, an
// overtaken event keeps its lower id, which is the harder case for a deploy.
func (p *player) insert(s step) (pgx.Tx, *event, error) {
	e := &event{eventType: eventType(s.arg(0)), aggregate: s.arg(1), rejected: s.verb == reject}
	e.defect = defect{rejects: e.rejected}
	if s.verb == fail || s.verb == delay {
		e.faulty = true
		e.defect = defect{fails: true, only: s.arg(2), delays: s.verb == delay}
	}
	tx, err := p.db.Pool.BeginTx(p.ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err != nil {
		return nil, nil, err
	}
	err = tx.QueryRow(p.ctx, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', md5($1)::uuid, $2, '{"version": 1, "data": {}}') RETURNING id`, e.aggregate, e.eventType).Scan(&e.id)
	if err != nil {
		return nil, nil, errors.Join(err, tx.Rollback(p.ctx))
	}
	p.script.defects.put(e.id, e.defect)
	return tx, e, nil
}

func (p *player) commit(tx pgx.Tx, e *event) error {
	p.events[e.id] = e
	e.audited = len(p.replicas) > 0
	p.model.commit(e)
	p.noteUnclaimed()
	return tx.Commit(p.ctx)
}

func (p *player) publish(s step) error {
	tx, e, err := p.insert(s)
	if err != nil {
		return err
	}
	return p.commit(tx, e)
}

func (p *player) beginLate(s step) (err error) {
	if p.lateTx == nil {
		p.lateTx, p.lateEvent, err = p.insert(s)
	}
	return err
}

func (p *player) commitLate() error {
	tx := p.lateTx
	if tx == nil {
		return nil
	}
	p.lateTx = nil
	return p.commit(tx, p.lateEvent)
}

func (p *player) schedule(s step) error {
	if p.scheduled != nil {
		return nil
	}
	p.scheduled = &event{eventType: eventType(s.arg(0)), aggregate: s.arg(1)}
	_, err := p.db.Pool.Exec(p.ctx, `INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
		VALUES ('key', now() + '1 day', 'order', md5($1)::uuid, $2, '{"version": 1, "data": {}}')`, s.arg(1), s.arg(0))
	return err
}

// mature moves the scheduled event itself, because the model must know when it is committed.
func (p *player) mature() error {
	e := p.scheduled
	if e == nil {
		return nil
	}
	p.scheduled = nil
	tx, err := p.db.Pool.Begin(p.ctx)
	if err != nil {
		return err
	}
	_, err = tx.Exec(p.ctx, `UPDATE events.outbox_scheduled SET due_at = now() - interval '1 second';
		SET LOCAL outbox.move_at_most = 1; SELECT events.outbox_move_due()`)
	if err == nil {
		err = tx.QueryRow(p.ctx, "SELECT coalesce(max(id), 0) FROM events.outbox").Scan(&e.id)
	}
	if err == nil && (e.id == 0 || p.events[e.id] != nil) {
		err = fmt.Errorf("%w: the scheduled %s is gone", errLost, e.eventType)
	}
	if err != nil {
		return errors.Join(err, tx.Rollback(p.ctx))
	}
	return p.commit(tx, e)
}

// eventIDs returns the ids of the events in the table that meet an SQL condition.
func (p *player) eventIDs(condition string) ([]int64, error) {
	rows, _ := p.db.Pool.Query(p.ctx, "SELECT id FROM events.outbox WHERE "+condition)
	return pgx.CollectRows(rows, pgx.RowTo[int64])
}

func (p *player) noteClosedEvents() error {
	ids, err := p.eventIDs("published_at IS NOT NULL")
	for _, id := range ids {
		p.events[id].closed = p.events[id].booked
	}
	return err
}

// pass waits until every event is published, or has become a dead letter for lack of a subscriber.
// published_at does not wait for a subscriber that skips the event, so pass also reads the marks.
func (p *player) pass() error {
	if !p.canDeliver() {
		return nil
	}
	err := p.eventually(func() error {
		ids, err := p.eventIDs(`published_at IS NULL AND id NOT IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = '')
			OR EXISTS (SELECT FROM events.outbox_subscriber s
			WHERE s.missing_since IS NULL AND s.since <= published_at
			AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, id)))`)
		if len(ids) > 0 {
			return fmt.Errorf("%w: the workers have not processed the events %v, want none left", errLost, ids)
		}
		return err
	})
	if err != nil {
		return err
	}
	published, err := p.eventIDs("published_at IS NOT NULL")
	for _, id := range published {
		p.events[id].passed = true
	}
	return err
}
