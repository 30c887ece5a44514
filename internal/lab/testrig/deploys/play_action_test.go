package deploys

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// act plays an action on deliveries. It first waits for the calls that are due, so that the model
// knows which deliveries the action meets. Frozen calls and retries go on.
func (p *player) act(s step) error {
	if p.hasFrozenTransaction() { // Its locks could block the action.
		return nil
	}
	err := p.settle()
	if err != nil {
		return err
	}
	err = p.awaitPauses()
	if err != nil {
		return err
	}
	err = p.eventually(p.checkIdle)
	if err != nil {
		return err
	}
	err = p.judgeBookings(nil)
	if err != nil {
		return err
	}
	switch s.verb {
	case withdraw:
		return p.withdraw(eventType(s.arg(0)), s.arg(1))
	case bar:
		return p.bar(eventType(s.arg(0)))
	case race:
		return p.race(verb(s.arg(0)), eventType(s.arg(1)), s.arg(2), s.arg(3))
	case giveUp:
		p.passes = true
		defer func() { p.passes = false }()
		return p.withdraw(eventType(s.arg(0)), "")
	case discard:
		return p.discard()
	case restore:
		return p.restore(s.arg(0) == "id")
	case retryAll:
		return p.retryAll()
	case resend:
		return p.sendAgain(s.arg(1), eventType(s.arg(0)))
	case replay:
		return p.sendAgain(s.arg(0), "")
	case endReplay:
		return p.endReplays()
	}
	p.relapse(verb(s.arg(0)) == reject)
	return nil
}

// awaitPauses returns once the workers have noticed the pauses. It holds each paused subscriber, by
// passing an event that does not exist.
func (p *player) awaitPauses() error {
	var parts []admin.Part
	for _, s := range p.model.all() {
		if s.paused && !s.halted && !p.isBusy() {
			parts = append(parts, admin.Part{Event: -1, Subscriber: p.stored(s.name)})
		}
	}
	_, err := actions.Pass(p.ctx, p.db.Pool, parts, byOperator)
	return refused(err)
}

func (p *player) checkIdle() error {
	for _, r := range p.in(alive) {
		if health := r.worker.Health(); health.Handling+health.Unsettled > 0 {
			return fmt.Errorf("%w: replica %d does not become idle: %+v", errWorker, r.number, health)
		}
	}
	return nil
}

// expireRepeats forbids the optional repeats of the subscribers that have nothing queued.
func (p *player) expireRepeats() error {
	hasRepeats := func(s *subscriber) bool { return len(s.repeats) > 0 }
	if p.trap != nil || !slices.ContainsFunc(p.model.all(), hasRepeats) {
		return nil
	}
	queued, err := p.queued()
	if err != nil || slices.ContainsFunc(p.in(alive), func(r *replica) bool { return r.worker.Health().InFlight > 0 }) {
		return err
	}
	err = p.judgeBookings(nil)
	for _, s := range p.model.all() {
		if !slices.Contains(queued, s.name) {
			maps.DeleteFunc(s.repeats, func(_ *event, r repeat) bool { return r.duty == may })
		}
	}
	return err
}

// callers returns the replicas that may be calling a handler although no action can wait for them.
func (p *player) callers() set[*replica] {
	callers := set[*replica]{}
	for _, r := range p.in(frozen) {
		callers[r] = true
	}
	return callers
}

func (p *player) isBusy() bool { return len(p.callers()) > 0 }

// names reports whether parts has the delivery of e to s.
func (p *player) names(parts []admin.Part, s *subscriber, e *event) bool {
	return slices.Contains(parts, admin.Part{Event: e.id, Subscriber: p.stored(s.name)})
}

// stop withdraws the matches of f, except those of the relay. It returns what it has selected.
func (p *player) stop(f inspect.Filter) ([]admin.Part, actions.Withdrawn, error) {
	p.noteStop()
	parts, err := inspect.FindUndelivered(p.ctx, p.db.Pool, f)
	if err != nil {
		return nil, actions.Withdrawn{}, refused(err)
	}
	parts = slices.DeleteFunc(parts, ofRelay)
	var done actions.Withdrawn
	err = p.amidTraffic(func() (err error) {
		if p.passes {
			done, err = actions.Pass(p.ctx, p.db.Pool, parts, byOperator)
		} else {
			done, err = actions.Withdraw(p.ctx, p.db.Pool, parts, actions.WithdrawOptions{Order: byOperator, State: f.State})
		}
		return err
	})
	return parts, done, err
}

func (p *player) deadLetters() ([]admin.Part, error) {
	parts, err := inspect.Find(p.ctx, p.db.Pool, inspect.Filter{State: admin.Dead})
	return parts, refused(err)
}

func (p *player) withdraw(t eventType, name string) error {
	f := inspect.Filter{State: admin.Unpublished, EventType: string(t)}
	if name != "" {
		if s := p.model.subscribers[name]; s == nil || !s.registered {
			return nil
		}
		f.Subscriber = p.stored(name)
	}
	deadBefore, err := p.deadLetters()
	if err != nil {
		return err
	}
	_, done, err := p.stop(f)
	if err != nil {
		return err
	}
	stopped, err := inspect.FindStopped(p.ctx, p.db.Pool, done.Action, inspect.Filter{})
	if err == nil {
		p.withdrawals = append(p.withdrawals, done.Action)
	} else if !errors.Is(err, inspect.ErrNoAction) {
		return refused(err)
	}
	taken := stopped.Parts()
	for _, s := range p.model.all() {
		for _, e := range p.model.eventsOf(t) {
			s.barred[e] = s.barred[e] || stopped[admin.Part{Event: e.id, Subscriber: p.stored(s.name)}].Barred
		}
	}
	deadAfter, err := p.deadLetters()
	if err != nil {
		return err
	}
	for _, part := range taken {
		p.events[part.Event].reordered = true
	}
	err = p.judgeBookings(nil)
	for _, e := range p.model.eventsOf(t) {
		if err == nil {
			err = p.judgeWithdrawal(e, name, taken, slices.Concat(deadBefore, deadAfter))
		}
	}
	return err
}

// judgeWithdrawal judges and records which deliveries of e a withdrawal has taken. only is the
// subscriber of its filter, or "".
func (p *player) judgeWithdrawal(e *event, only string, taken, dead []admin.Part) error {
	whole := slices.Contains(taken, admin.Part{Event: e.id})
	if !whole && !e.orphaned && len(p.replicas) == 0 && p.relay == nil {
		return fmt.Errorf("%w: %s, which waits for its first subscriber", errEscaped, e)
	}
	isOpen := false // The rules allow both outcomes.
	isOrphan := whole && !e.booked
	for _, s := range p.model.all() {
		d := s.debts[e]
		isNamed := slices.Contains(taken, admin.Part{Event: e.id, Subscriber: p.stored(s.name)})
		isSelected := (s.registered || isNamed) && (only == "" || only == s.name)
		isRepeat := s.repeats[e].times > 0
		isOrphan = isOrphan && !(s.registered && (d.duty != mustNot || isRepeat || s.withdrawn[e] != nil))
		if staysDead := !isNamed && p.names(dead, s, e); isSelected && !staysDead {
			s.endRepeat(e, p.isBusy())
		}
		switch {
		case !isSelected:
			isOpen = isOpen || whole && s.registered && d.duty != mustNot
		case isRepeat && d.duty == may, e.blurred:
			isOpen = true
		case isNamed && d.dead && !e.retried:
			return fmt.Errorf("%w: %s was an ordinary dead letter of %s", errTaken, e, s.name)
		case isNamed && d.duty != mustNot, d.duty == must && (!d.dead || e.retried) && p.names(taken, s, e):
			s.withdrawn[e] = &withdrawal{duty: d.duty, first: s.holds(e), callers: p.callers()}
			delete(s.debts, e)
			p.tally.withdrawn.Add(1)
		case isNamed && isRepeat && !s.handled[e] && !s.barred[e]: // The request was to be its first delivery.
			s.withdrawn[e] = &withdrawal{duty: may, callers: p.callers()}
		case d.duty == must && !p.names(dead, s, e) && !slices.Contains(dead, admin.Part{Event: e.id}):
			return fmt.Errorf("%w: %s to %s", errEscaped, e, s.name)
		case !p.names(taken, s, e), s.withdrawn[e] != nil, isRepeat && d.duty == mustNot && !p.isBusy():
		case isNamed && s.handled[e] && !e.unrecorded && !p.isBusy():
			return fmt.Errorf("%w: %s is listed as withdrawn, but %s has booked it", errTaken, e, s.name)
		default:
			isOpen = isOpen || isNamed || s.handled[e] || d.duty != mustNot
		}
	}
	e.orphaned = e.orphaned || isOrphan
	isUnwanted := e.orphaned || slices.ContainsFunc(p.model.all(), func(s *subscriber) bool {
		return s.withdrawn[e] != nil && !s.runs(e.eventType)
	})
	isAwaited := slices.ContainsFunc(p.model.all(), func(s *subscriber) bool { return !s.registered && s.debts[e].duty == must })
	if isOpen || isUnwanted && isAwaited {
		p.model.blur(e)
	}
	return nil
}

// bar keeps the delivered events of a type from replays. It leaves out all outstanding deliveries.
func (p *player) bar(t eventType) error {
	f := inspect.Filter{State: admin.All, EventType: string(t)}
	parts, err := inspect.FindUndelivered(p.ctx, p.db.Pool, f)
	if err != nil {
		return refused(err)
	}
	var delivered []admin.Part
	for _, s := range p.model.all() {
		for _, e := range p.model.eventsOf(t) {
			if !s.handled[e] || !s.runs(t) || s.barred[e] || e.unrecorded || p.model.mayLack(s, e) {
				continue
			}
			if !p.names(parts, s, e) {
				return fmt.Errorf("%w: %s, which a replay would send to %s", errEscaped, e, s.name)
			}
			delivered = append(delivered, admin.Part{Event: e.id, Subscriber: p.stored(s.name)})
			s.barred[e] = true
		}
	}
	done, err := actions.Withdraw(p.ctx, p.db.Pool, delivered, actions.WithdrawOptions{Order: byOperator, State: f.State})
	if done.Parts > 0 {
		p.withdrawals = append(p.withdrawals, done.Action)
	}
	return refused(err)
}

// withdrawnParts returns the parts of all withdrawals, which must have today's names.
func (p *player) withdrawnParts() (inspect.Withdrawals, error) {
	all := inspect.Withdrawals{}
	for _, action := range p.withdrawals {
		stopped, err := inspect.FindStopped(p.ctx, p.db.Pool, action, inspect.Filter{})
		if err != nil {
			return nil, refused(err)
		}
		maps.Copy(all, stopped)
	}
	for _, s := range p.model.all() {
		for e := range s.withdrawn {
			if s.registered && !p.names(all.Parts(), s, e) {
				return nil, fmt.Errorf("%w: it returns %v, want %s for %s", errParts, all, e, s.name)
			}
		}
	}
	return all, nil
}

func partsWhere(stopped inspect.Withdrawals, keep func(states.Withdrawal) bool) []admin.Part {
	return slices.DeleteFunc(stopped.Parts(), func(part admin.Part) bool { return !keep(stopped[part]) })
}

func (p *player) discard() error {
	stopped, err := p.withdrawnParts()
	if err != nil {
		return err
	}
	parts := partsWhere(stopped, func(w states.Withdrawal) bool { return w.DeadLetter })
	_, err = actions.Discard(p.ctx, p.db.Pool, parts, func(context.Context, pgx.Tx, []int64) error { return nil }, byOperator)
	if err != nil {
		return refused(err)
	}
	for _, part := range parts {
		p.events[part.Event].discarded = true
	}
	for _, s := range p.model.all() {
		for _, w := range s.withdrawn {
			w.discarded = true
		}
	}
	return p.judgeDeletions()
}

func (p *player) restore(byID bool) error {
	err := p.repair(true)
	if err != nil {
		return err
	}
	stopped, err := p.withdrawnParts()
	if err != nil {
		return err
	}
	p.withdrawals = nil
	_, err = actions.Unbar(p.ctx, p.db.Pool, stopped.Parts(), byOperator)
	if err != nil {
		return refused(err)
	}
	for _, s := range p.model.all() {
		clear(s.barred)
	}
	if !byID {
		discarded := partsWhere(stopped, func(w states.Withdrawal) bool { return w.Discarded })
		done, err := actions.ResendParts(p.ctx, p.db.Pool, discarded, byOperator)
		if err != nil {
			return refused(err)
		}
		p.follow(done.Action, done.Parts, discarded)
		err = p.retryParts(partsWhere(stopped, func(w states.Withdrawal) bool { return w.DeadLetter }))
		if err != nil {
			return err
		}
	}
	for _, e := range p.model.events {
		isOpen := e.orphaned || e.blurred
		for _, s := range p.model.all() {
			w := s.withdrawn[e]
			if w == nil {
				continue
			}
			if byID && s.registered {
				err = errors.Join(err, p.restoreByID(e, s.name, w))
			}
			delete(s.withdrawn, e)
			s.debts[e] = debt{duty: w.duty, first: w.first && !w.discarded}
			e.retried = e.retried || e.failed // A late failure can use up the retry's only attempt.
			isOpen = isOpen || !s.registered || w.discarded && !s.runs(e.eventType)
		}
		if isOpen {
			p.model.blur(e)
		}
	}
	return err
}

func (p *player) restoreByID(e *event, name string, w *withdrawal) error {
	if w.discarded {
		_, err := actions.Resend(p.ctx, p.db.Pool, []int64{e.id}, "", byOperator)
		return refused(err)
	}
	parts, err := inspect.Choose(p.ctx, p.db.Pool, []int64{e.id}, admin.Dead, p.stored(name))
	if _, isNotDead := errors.AsType[*inspect.StateError](err); isNotDead && len(w.callers) > 0 {
		return nil // A late success has cleared the dead letter.
	}
	if err != nil {
		return refused(err)
	}
	return p.retryParts(parts)
}

func (p *player) retryParts(parts []admin.Part) error {
	done, err := actions.Retry(p.ctx, p.db.Pool, parts, byOperator)
	p.follow(done.Action, done.Parts, parts)
	return refused(err)
}

func (p *player) retryAll() error {
	err := p.repair(true)
	if err != nil {
		return err
	}
	parts, err := p.deadLetters()
	if err != nil {
		return err
	}
	for _, s := range p.model.all() {
		for e := range s.withdrawn {
			if slices.Contains(parts, admin.Part{Event: e.id, Subscriber: p.stored(s.name)}) {
				return fmt.Errorf("%w: inspect.Find selects %s for %s", errWithdrawn, e, s.name)
			}
		}
	}
	return p.retryParts(parts)
}

// sendAgain resends the events of type t, or replays all events if t is empty.
func (p *player) sendAgain(name string, t eventType) error {
	s := p.model.subscribers[name]
	if s == nil || !s.registered {
		return nil
	}
	for _, e := range p.model.events {
		if (t == "" || t == e.eventType) && (s.types[e.eventType] || s.leftover[e.eventType]) {
			s.request(e, p.isBusy())
		}
	}
	if t == "" {
		return p.amidTraffic(func() error {
			_, err := actions.Replay(p.ctx, p.db.Pool, p.stored(name), actions.ReplayOptions{Since: time.Unix(0, 0)})
			return err
		})
	}
	parts, _, err := actions.FindRepeats(p.ctx, p.db.Pool, inspect.Filter{EventType: string(t), Subscriber: p.stored(name)})
	if err != nil {
		return refused(err)
	}
	done, err := actions.ResendParts(p.ctx, p.db.Pool, parts, byOperator)
	p.follow(done.Action, done.Parts, parts)
	return refused(err)
}

func (p *player) endReplays() error {
	for _, s := range p.model.all() {
		if !s.registered {
			continue
		}
		selected, _, err := p.stop(inspect.Filter{State: admin.InReplay, Subscriber: p.stored(s.name)})
		if err != nil {
			return err
		}
		dead, err := p.deadLetters()
		if err == nil {
			err = p.judgeBookings(nil)
		}
		if err != nil {
			return err
		}
		for _, e := range p.model.events {
			isDead := slices.Contains(dead, admin.Part{Event: e.id, Subscriber: p.stored(s.name)})
			switch {
			case s.debts[e].duty == must && s.repeats[e].times == 0 && p.names(selected, s, e):
				return fmt.Errorf("%w: the first delivery of %s to %s counts as replayed", errTaken, e, s.name)
			case isDead && s.handled[e] && !e.unrecorded && !e.blurred:
				return fmt.Errorf("%w: %s for %s", errLeftover, e, s.name)
			}
			s.endRepeat(e, p.isBusy())
		}
	}
	return nil
}

// relapse makes the handlers refuse the events that nobody owes any more, so that repeats fail.
func (p *player) relapse(rejects bool) {
	for _, e := range p.model.events {
		if !e.booked || slices.ContainsFunc(p.model.all(), func(s *subscriber) bool { return p.model.mayLack(s, e) }) {
			continue
		}
		e.defect = defect{rejects: rejects, fails: !rejects}
		e.faulty = true
		e.rejected = e.rejected || rejects
		e.retried = e.retried && !rejects
		p.script.defects.put(e.id, e.defect)
		p.script.failed.put(e.id, false)
	}
}

func ofRelay(part admin.Part) bool { return strings.HasPrefix(part.Subscriber, "relay/") }
