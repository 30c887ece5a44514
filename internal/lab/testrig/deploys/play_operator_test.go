package deploys

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

var byOperator = actions.Order{By: "operator"}

func refused(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errRefused, err)
}

func (p *player) repair(andRetry bool) error {
	err := p.judgeBookings(nil)
	if err != nil {
		return err
	}
	for _, e := range p.model.events {
		e.defect = defect{}
		e.retried = e.retried || e.rejected && andRetry
		p.script.defects.put(e.id, e.defect)
	}
	return p.retryRejected()
}

// retryRejected retries the dead letters of the events that the operator has decided to retry. It
// leaves all other dead letters alone, because those must come by themselves.
func (p *player) retryRejected() error {
	isDue := func(e *event) bool { return e.retried && len(p.model.due(e)) > 0 }
	if p.hasFrozenTransaction() || !slices.ContainsFunc(p.model.events, isDue) {
		return nil
	}
	parts, err := inspect.Find(p.ctx, p.db.Pool, inspect.Filter{State: admin.Dead})
	if err != nil {
		return refused(err)
	}
	parts = slices.DeleteFunc(parts, func(part admin.Part) bool { return !isDue(p.events[part.Event]) })
	_, err = actions.Retry(p.ctx, p.db.Pool, parts, byOperator)
	return refused(err)
}

func (p *player) pause(name string) error {
	s := p.model.subscribers[name]
	if s == nil || !s.running {
		return nil
	}
	s.paused = true
	_, err := actions.Pause(p.ctx, p.db.Pool, p.stored(name), byOperator)
	return refused(err)
}

func (p *player) resume() error {
	err := p.judgeBookings(nil)
	if err != nil {
		return err
	}
	for _, s := range p.model.all() {
		if !s.paused {
			continue
		}
		s.paused = false
		s.halted = false
		err = actions.Resume(p.ctx, p.db.Pool, p.stored(s.name), byOperator)
		if err != nil {
			return refused(err)
		}
	}
	return nil
}

func (p *player) rename(name, newName string) (err error) {
	s := p.model.subscribers[name]
	if s == nil || !s.registered || len(p.in(gone)) < len(p.replicas) {
		return nil
	}
	await(func() bool { // The server releases the locks of a closed session a moment later.
		err = actions.Rename(p.ctx, p.db.Pool, p.stored(name), p.stored(newName))
		return !errors.Is(err, actions.ErrSubscriberInUse)
	})
	if err != nil {
		return refused(err)
	}
	err = p.judgeBookings(nil)
	p.model.rename(s, p.model.subscriber(newName))
	return err
}

func (p *player) forgetStandby() error {
	// A standby would record its subscriptions again, at a moment that the model cannot know.
	differs := func(r *replica) bool { return !r.release.subscribesLike(p.model.release) }
	if len(p.replicas) == 0 || slices.ContainsFunc(p.in(alive), differs) {
		return nil
	}
	p.model.forgetStandby()
	_, err := actions.ForgetAwaited(p.ctx, p.db.Pool, p.config.Group, "", nil)
	return refused(err)
}

func (p *player) archive() error {
	_, err := admin.Archive(p.ctx, p.db.Pool, admin.ArchiveOptions{Retention: time.Microsecond, Pause: -1})
	if err != nil {
		return refused(err)
	}
	return p.judgeDeletions()
}

func (p *player) judgeDeletions() error {
	p.noteStop()
	kept, err := p.eventIDs("true")
	if err != nil {
		return err
	}
	err = p.judgeBookings(nil)
	for _, e := range slices.Clone(p.model.events) {
		if err == nil && !slices.Contains(kept, e.id) {
			err = errors.Join(p.model.archive(e), p.checkAudit([]int64{e.id}))
		}
	}
	return err
}
