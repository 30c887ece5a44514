package deploys

import (
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// followed is a retry or resend whose progress an operator watches.
type followed struct {
	action   uuid.UUID
	parts    []admin.Part
	bookings map[*event]int // at the time of the action
	stopped  bool           // a later step may have stopped or deleted its deliveries
}

// follow notes an action that has changed n of the parts. Call it before judging further bookings.
func (p *player) follow(action uuid.UUID, n int, parts []admin.Part) {
	if n == 0 {
		return
	}
	f := &followed{action: action, parts: parts, bookings: map[*event]int{}}
	for _, e := range p.model.events {
		f.bookings[e] = e.bookings
	}
	p.followed = append(p.followed, f)
}

func (p *player) noteStop() {
	for _, f := range p.followed {
		f.stopped = true
	}
}

// checkProgress checks that only a booking counts as a delivery, and that each action ends.
func (p *player) checkProgress() error {
	for _, f := range p.followed {
		var booked int64
		isOver := true
		for _, part := range f.parts {
			e := p.events[part.Event]
			if e.bookings > f.bookings[e] || e.booked && (e.unrecorded || e.blurred || e.merged) {
				booked++
			}
			isOpen := func(s *subscriber) bool { return s.withdrawn[e] == nil && p.model.mayLack(s, e) }
			isOver = isOver && !slices.ContainsFunc(p.model.all(), isOpen)
		}
		got, err := inspect.Follow(p.ctx, p.db.Pool, f.action)
		switch {
		case err != nil:
			return refused(err)
		case got.Published > booked:
			return fmt.Errorf("%w: the %s of %v has %d published, but at most %d are booked", errFollow, got.Verb, f.parts, got.Published, booked)
		case isOver && got.Left+got.Failed > 0:
			return fmt.Errorf("%w: the %s of %v has %d left and %d failed, but nothing is owed", errFollow, got.Verb, f.parts, got.Left, got.Failed)
		case !f.stopped && got.Gone > 0 && booked == got.Events:
			return fmt.Errorf("%w: the %s of %v has %d gone, but nobody has stopped it", errFollow, got.Verb, f.parts, got.Gone)
		}
	}
	return nil
}
