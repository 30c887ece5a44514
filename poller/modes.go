package poller

import (
	"context"
	"time"
)

// modes says when a program with one subscriber changes between its two modes. Only one of several
// can read on by itself, from events.outbox_owed. So the only subscriber goes on as one of several
// while it has yet to get published events: it was one before, or somebody sends it events again.
//
// A change needs a moment in which nothing is in flight. The worker fetches nothing until then, and
// gives up after some time: a handler may take long, or somebody may have locked an event. The next
// try has more patience, and comes after a rest, so that the tries take a tenth of the time at
// most.
type modes struct {
	patience time.Duration
	next     time.Time
}

const (
	firstPatience = 100 * time.Millisecond
	mostPatience  = stalledAfter / 2 // the session is idle meanwhile
	patienceRest  = 9                // times the patience
)

// wrong reports whether the mode is to be changed now.
func (m *modes) wrong(several, wanted bool, in intake) bool {
	if several == wanted || time.Now().Before(m.next) {
		return false
	}
	inFlight, _ := in.counts()
	return wanted || inFlight == 0
}

// changeMode waits for a moment in which nothing is in flight, and changes the mode then.
func (p *Poller) changeMode(ctx context.Context) {
	p.modes.patience = min(max(2*p.modes.patience, firstPatience), mostPatience)
	over := time.NewTimer(p.modes.patience)
	defer over.Stop()
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		in := p.intake()
		for _, list := range p.inbox.take().settled {
			in.settled(list)
		}
		in.discard() // what a handler has put back
		if inFlight, _ := in.counts(); inFlight == 0 {
			several := &p.current.Load().several
			several.Store(!several.Load())
			p.modes = modes{}
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-over.C:
			p.modes.next = time.Now().Add(patienceRest * p.modes.patience)
			return
		case <-p.inbox.bell:
		case <-look.C:
		}
	}
}
