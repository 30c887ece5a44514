package deploys

import (
	"errors"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// inspect checks what operators are told. Outcomes are written after bookings, so an answer gets
// time to become true.
func (p *player) inspect() error {
	err := p.settle()
	if err != nil || !p.canDeliver() || *shows == 0 {
		return err
	}
	err = p.eventually(p.checkStatus)
	if p.config.Pooled && errors.Is(err, errStatus) {
		// A killed standby counts until its report expires, which takes as long as the first wait.
		err = p.eventually(p.checkStatus)
	}
	for _, e := range p.sample() {
		if err == nil {
			err = p.eventually(func() error { return p.checkShow(e) })
		}
	}
	if err != nil {
		return err
	}
	return p.eventually(p.checkProgress)
}

// sample returns the events to show. Showing all of them doubles the cost of a history.
func (p *player) sample() []*event {
	events := slices.Clone(p.model.events)
	p.sampler.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	return events[:min(p.shows, len(events))]
}

func (p *player) checkShow(e *event) error {
	detail, err := inspect.Show(p.ctx, p.db.Pool, e.id)
	if err != nil {
		return refused(err)
	}
	for _, s := range p.model.all() {
		outcome := outcomeFor(detail, p.stored(s.name))
		if truth := p.model.contradiction(s, e, outcome); truth != "" {
			return fmt.Errorf("%w: %s is %s (%s) for %s, but %s", errShow, e, outcome.Answer, outcome.Reason, s.name, truth)
		}
		if s.debts[e].backlog && !e.failed && detail.Unclaimed() {
			return fmt.Errorf("%w: %s is nobody's dead letter, but waits for %s", errShow, e, s.name)
		}
	}
	for _, outcome := range detail.Outcomes {
		p.tally.answers.Add(1)
		if outcome.Answer == delivery.Unknown {
			p.tally.unknown.Add(1)
		}
	}
	return nil
}

// outcomeFor returns a subscriber's outcome. Leaving a subscriber out means "not subscribed".
func outcomeFor(detail *inspect.Detail, name string) delivery.Outcome {
	for _, outcome := range detail.Outcomes {
		if outcome.Subscriber == name {
			return outcome
		}
	}
	return delivery.Outcome{Answer: delivery.NotSubscribed, Reason: "not listed"}
}

func isDead(o delivery.Outcome) bool {
	return o.Outstanding != nil && o.Outstanding.State == states.Dead
}

// mayLack reports whether Outbox may count e as outstanding for s.
func (m *model) mayLack(s *subscriber, e *event) bool {
	return s.debts[e].duty != mustNot || s.isTouched(e) || s.handled[e] && e.unrecorded && !m.reaches(s, e)
}

// contradiction returns the fact that makes an outcome false, or "".
func (m *model) contradiction(s *subscriber, e *event, o delivery.Outcome) string {
	d := s.debts[e]
	w := s.withdrawn[e]
	switch {
	case o.Answer == delivery.Unknown:
		return ""
	case w != nil && w.discarded && s.registered && o.Answer != delivery.Discarded:
		return "it is withdrawn and discarded"
	case w != nil && !w.discarded && !isDead(o) && (s.running || o.Withdrawal == nil):
		return "it is withdrawn"
	case o.Answer == delivery.Discarded && (!e.discarded || !e.blurred && (s.handled[e] || d.duty == must)):
		return "nobody has discarded it"
	case o.Answer == delivery.Delivered && !s.handled[e]:
		return "it is not booked"
	case o.Answer == delivery.NotSubscribed && s.handled[e]:
		return "it is booked"
	case o.Answer == delivery.NotSubscribed && d.duty == must:
		return "it is owed"
	case o.Answer == delivery.Outstanding && !m.mayLack(s, e):
		return "it is not owed"
	case isDead(o) && d.backlog && !e.failed:
		return "it should wait, and not be dead"
	case !isDead(o) && d.dead && !e.retried && s.runs(e.eventType):
		return "it should be dead"
	}
	return ""
}
