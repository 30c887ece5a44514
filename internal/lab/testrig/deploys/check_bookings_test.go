package deploys

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/specified"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// booking is a row that a handler has written.
type booking struct {
	Serial     int64
	Event      int64
	Subscriber string
	Replica    int
}

// tables returns the function that creates the tables for bookings and checks. testdb caches a
// template for each function, so these two cannot be one closure.
func (h history) tables() func(context.Context, string) error {
	if h.is(audited) {
		return func(ctx context.Context, url string) error { return createTables(ctx, url, true) }
	}
	return func(ctx context.Context, url string) error { return createTables(ctx, url, false) }
}

func createTables(ctx context.Context, url string, hasAudit bool) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, specified.Schema(hasAudit)+
		"CREATE TABLE booked (serial bigserial, event bigint, subscriber text, replica int); ANALYZE")
	return errors.Join(err, conn.Close(ctx))
}

// judgeBookings shows the new bookings to the model. It leaves out those of the release next, whose
// takeover the model has yet to follow. next may be nil.
func (p *player) judgeBookings(next release) error {
	rows, _ := p.db.Pool.Query(p.ctx, "SELECT * FROM booked WHERE replica <> $1 ORDER BY serial", relayNumber)
	bookings, err := pgx.CollectRows(rows, pgx.RowToStructByName[booking])
	if err != nil {
		return err
	}
	for _, e := range p.events {
		e.failed = p.script.failed.get(e.id)
	}
	for _, b := range bookings {
		r := p.replicas[b.Replica]
		if p.judged[b.Serial] || r.release.subscribesLike(next) {
			continue
		}
		p.judged[b.Serial] = true
		p.tally.bookings.Add(1)
		p.config.Log.Info().Any("booking", b).Send()
		e := p.events[b.Event]
		e.unrecorded = e.unrecorded || r.wasCut
		r.booked = append(r.booked, e)
		err = p.model.book(e, b.Subscriber, r)
		if err != nil {
			return err
		}
	}
	return nil
}

// canDeliver reports whether a replica works, and no frozen transaction can block it.
func (p *player) canDeliver() bool { return len(p.in(alive)) > 0 && !p.hasFrozenTransaction() }

// settle waits until each delivery that is due has been booked, or has failed as it should.
func (p *player) settle() error {
	if !p.canDeliver() {
		return nil
	}
	err := p.eventually(func() error {
		err := p.retryRejected()
		if err != nil {
			return err
		}
		return p.checkDue()
	})
	if err != nil {
		return err
	}
	for _, r := range p.in(alive) {
		written := await(func() bool { return r.worker.Health().Unsettled == 0 })
		if !written {
			return fmt.Errorf("%w: replica %d writes no outcomes: %s", errWorker, r.number, r.worker.Health().Reason)
		}
	}
	return p.expireRepeats()
}

func (p *player) checkDue() error {
	for _, e := range p.model.events {
		for _, s := range p.model.all() {
			hasFailed := e.failed && (e.rejected || e.defect.failsFor(s.name))
			if s.repeats[e].duty == must && p.model.reaches(s, e) && !hasFailed {
				return fmt.Errorf("%w: the repeat of %s to %s", errLost, e, s.name)
			}
		}
		for _, s := range p.model.due(e) {
			switch {
			case e.defect.failsFor(s.name) && e.failed:
			case e.rejected && !e.retried:
				err := p.checkDead(s, e)
				if err != nil {
					return err
				}
			default:
				return fmt.Errorf("%w: %s to %s", errLost, e, s.name)
			}
		}
	}
	return nil
}

// checkDead checks that e has become a dead letter of s, and tells the model.
func (p *player) checkDead(s *subscriber, e *event) error {
	if s.debts[e].dead {
		return nil
	}
	detail, err := inspect.Show(p.ctx, p.db.Pool, e.id)
	if err != nil {
		return refused(err)
	}
	outcome := outcomeFor(detail, p.stored(s.name))
	if !isDead(outcome) {
		return fmt.Errorf("%w: %s is %s for %s, want a dead letter", errLost, e, outcome.Answer, s.name)
	}
	s.debts[e] = debt{duty: must, dead: true, first: s.debts[e].first}
	return nil
}

// checkRelay checks that the deploys have not disturbed the other group.
func (p *player) checkRelay() error {
	if p.relay == nil {
		return nil
	}
	var rows, events int
	err := p.db.Pool.QueryRow(p.ctx, "SELECT count(*), count(DISTINCT event) FROM booked WHERE replica = $1", relayNumber).Scan(&rows, &events)
	switch {
	case err != nil:
		return err
	case rows > events:
		return fmt.Errorf("%w: the relay has %d rows, want %d: one for each event", errTwice, rows, events)
	case events < len(p.events):
		return fmt.Errorf("%w: the relay has %d events, want all %d", errLost, events, len(p.events))
	}
	return nil
}
