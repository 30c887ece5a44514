package deploys

import (
	"errors"
	"fmt"
	"slices"
)

// slowCall is a call that is running when an action begins.
type slowCall struct {
	*trap
	subscriber string
	meanwhile  func() error // runs once the action waits for the call
}

// race plays a replay or a withdrawal while a call of the subscriber is running. The aggregate's
// next event is published during the replay, or waits behind the call before the withdrawal.
func (p *player) race(action verb, t eventType, aggregate, name string) error {
	s := p.model.subscribers[name]
	probe := &event{id: 1 << 62, eventType: t, aggregate: aggregate}
	isInDoubt := func(e *event) bool { return e.aggregate == aggregate && e.defect != defect{} }
	if s == nil || p.trap != nil || p.lateTx != nil || !p.canDeliver() || !p.model.reaches(s, probe) || slices.ContainsFunc(p.model.events, isInDoubt) {
		return nil
	}
	next := step{publish, []string{string(t), aggregate}}
	tx, e, err := p.insert(next)
	if err != nil {
		return err
	}
	p.slow = &slowCall{
		trap:       &trap{event: e.id, subscriber: name, place: withinCall, opened: make(chan struct{})},
		subscriber: p.stored(name),
		meanwhile:  func() error { return nil },
	}
	defer p.endSlowCall()
	for _, r := range p.in(alive) {
		r.trap.Store(p.slow.trap)
	}
	err = p.commit(tx, e)
	if err != nil {
		return err
	}
	if !await(func() bool { return p.slow.caught.Load() > 0 }) {
		return fmt.Errorf("%w: %s to %s", errLost, e, name)
	}

	if action == withdraw {
		err = p.publish(next)
		if err != nil {
			return err
		}
		return p.withdraw(t, name)
	}
	s.repeats[e] = repeat{duty: must, times: 1}
	p.slow.meanwhile = func() error { return p.publish(next) }
	return p.sendAgain(name, "")
}

func (p *player) endSlowCall() {
	if p.slow != nil {
		close(p.slow.opened)
		p.slow = nil
	}
}

// amidTraffic runs an action. If there is a slow call, that returns once the workers have noticed
// the action's hold, or else after the action.
func (p *player) amidTraffic(action func() error) error {
	if p.slow == nil {
		return refused(action())
	}
	result := make(chan error, 1)
	go func() { result <- action() }()
	await(func() bool {
		var noticed bool
		err := p.db.Pool.QueryRow(p.ctx, "SELECT noticed = -1 FROM events.outbox_hold WHERE subscriber = $1", p.slow.subscriber).Scan(&noticed)
		return len(result) > 0 || err == nil && noticed
	})
	err := p.slow.meanwhile()
	p.endSlowCall()
	return errors.Join(err, refused(<-result))
}
