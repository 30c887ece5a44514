package deploys

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// player plays one history on a database, and keeps the model in step.
type player struct {
	ctx    context.Context
	db     *testdb.DB
	config outbox.Config
	model  *model
	author author
	script script
	tally  *tally

	shows   int
	sampler *rand.Rand

	replicas []*replica // by number
	relay    *replica   // nil without that setting
	trap     *trap      // nil unless replicas are frozen
	passes   bool       // actions.Pass replaces actions.Withdraw
	slow     *slowCall  // nil except in a race
	events   map[int64]*event
	judged   set[int64] // the bookings that the model has seen

	lateTx    pgx.Tx // nil unless a publisher's transaction is open
	lateEvent *event
	scheduled *event // nil unless an event is scheduled

	withdrawals []uuid.UUID // those that no restore has undone
	followed    []*followed
}

const allEvents = math.MaxInt

// play returns the first fault of a history. Each inspection shows at most that many events.
func (s *stage) play(t *testing.T, h history, shows int) error {
	p := &player{
		ctx:     t.Context(),
		db:      s.server.New(t, h.tables()),
		config:  outbox.Config{Single: h.is(single), Pooled: h.is(pooled), Audit: h.is(audited), Log: zerolog.New(io.Discard)},
		model:   newModel(),
		tally:   &s.tally,
		shows:   shows,
		sampler: rand.New(rand.NewPCG(uint64(len(h.steps)), 0)),
		events:  map[int64]*event{},
		judged:  set[int64]{},
	}
	p.author = author{model: p.model, terse: h.is(terse)}
	defer p.close()
	if h.is(named) {
		p.config.Group = "shop"
	}
	if *showLogs {
		p.config.Log = zerolog.New(zerolog.SyncWriter(t.Output())).Level(zerolog.InfoLevel)
		defer p.logTables()
	}
	if h.is(relayed) {
		err := p.startRelay()
		if err != nil {
			return err
		}
	}
	for i, step := range h.steps {
		err := p.do(step)
		if err != nil {
			return fmt.Errorf("step %d (%s): %w", i+1, step, err)
		}
	}
	return p.finish()
}

// finish removes every obstacle, and deploys a release that collects the events that still wait.
func (p *player) finish() error {
	err := p.doAll("commit", "mature", "wake", "retry", "resume", "inspect")
	if err != nil || len(p.replicas) == 0 {
		return err
	}
	if len(p.in(alive)) == 0 || !p.model.collector().subscribesLike(p.model.release) {
		err = p.doAll("stop all")
		if err != nil {
			return err
		}
		err = p.doAll("start "+p.model.collector().String(), "inspect")
		if err != nil {
			return err
		}
	}
	err = p.eventually(p.checkRest)
	if err != nil {
		return fmt.Errorf("at the end (with %s): %w", p.model.release, err)
	}
	err = p.doAll("stop all")
	if err != nil {
		return err
	}
	return p.eventually(p.checkRelay)
}

func (p *player) doAll(steps ...string) error {
	for _, text := range steps {
		err := p.do(parseStep(text))
		if err != nil {
			return fmt.Errorf("at the end (%s, with %s): %w", text, p.model.release, err)
		}
	}
	return nil
}

// do plays a step, and checks the table that it leaves.
func (p *player) do(s step) error {
	err := p.perform(s)
	if err != nil {
		return err
	}
	return p.checkTable()
}

func (p *player) perform(s step) error {
	p.config.Log.Info().Stringer("step", s).Send()
	switch s.verb {
	case start:
		return p.start(parseRelease(s.args))
	case stop, kill:
		return p.end(s.verb, selection(s.arg(0)))
	case stall:
		return p.stall(s)
	case wake:
		return p.wake()
	case publish, fail, reject, delay:
		return p.publish(s)
	case begin:
		return p.beginLate(s)
	case commit:
		return p.commitLate()
	case repair, retry:
		return p.repair(s.verb == retry)
	case pause:
		return p.pause(s.arg(0))
	case resume:
		return p.resume()
	case rename:
		return p.rename(s.arg(0), s.arg(1))
	case forget:
		return p.forgetStandby()
	case archive:
		return p.archive()
	case schedule:
		return p.schedule(s)
	case mature:
		return p.mature()
	case withdraw, race, giveUp, bar, discard, restore, retryAll, resend, replay, endReplay, relapse:
		return p.act(s)
	case settle:
		return p.settle()
	case examine:
		return p.inspect()
	case pass:
		return p.pass()
	}
	return errors.New("no such verb")
}

// await polls until condition holds, and reports false after the timeout.
func await(condition func() bool) bool {
	began := time.Now()
	for !condition() {
		if time.Since(began) > *waitTimeout {
			return false
		}
		time.Sleep(5*time.Millisecond + time.Since(began)/5)
	}
	return true
}

// eventually judges new bookings until check passes. A wrong booking ends the wait at once.
func (p *player) eventually(check func() error) (err error) {
	await(func() bool {
		err = p.judgeBookings(nil)
		if err != nil {
			return true
		}
		err = check()
		return err == nil
	})
	return err
}

// stored returns the name by which operators know a subscriber.
func (p *player) stored(name string) string {
	if p.config.Group == "" {
		return name
	}
	return p.config.Group + "/" + name
}

// logTables logs the state in which a history has left the database.
func (p *player) logTables() {
	for _, table := range []string{"outbox", "outbox_subscriber", "outbox_owed", "outbox_receipt", "outbox_period", "outbox_subscription"} {
		rows, _ := p.db.Pool.Query(p.ctx, "SELECT json_strip_nulls(to_json(t)) FROM events."+table+" t")
		var row []byte
		_, err := pgx.ForEachRow(rows, []any{&row}, func() error {
			p.config.Log.Info().RawJSON(table, row).Send()
			return nil
		})
		if err != nil {
			p.config.Log.Error().Err(err).Send()
		}
	}
}

func (p *player) close() {
	if p.lateTx != nil {
		_ = p.lateTx.Rollback(p.ctx) // The database is about to be dropped.
	}
	if p.trap != nil {
		close(p.trap.opened)
	}
	all := p.replicas
	if p.relay != nil {
		all = append(all, p.relay)
	}
	for _, r := range all {
		r.shutDown()
		r.network.heal()
	}
	for _, r := range all {
		<-r.ended
	}
}
