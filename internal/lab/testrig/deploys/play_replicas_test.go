package deploys

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox"
)

func (p *player) in(state replicaState) []*replica {
	return slices.DeleteFunc(slices.Clone(p.replicas), func(r *replica) bool { return r.state != state })
}

// relayNumber marks the relay's bookings.
const relayNumber = -1

func (p *player) startRelay() error {
	r := &replica{number: relayNumber, release: parseRelease([]string{"all=*"}), script: &script{}}
	err := r.start(p.db.URL, outbox.Config{Group: "relay", Log: p.config.Log})
	if err != nil {
		return err
	}
	p.relay = r
	return r.awaitReady()
}

func (p *player) start(rel release) error {
	err := p.noteClosedEvents()
	if err != nil {
		return err
	}
	if p.author.mustDeclare(rel) {
		err = p.startUndeclared(rel)
		if err != nil {
			return err
		}
	}
	if p.author.isRollback(rel) && !rel.subscribesLike(p.model.release) {
		p.tally.rollbacks.Add(1)
	}
	p.model.announce(rel)
	r := &replica{number: len(p.replicas), release: rel, declarations: p.author.needs(rel), script: &p.script}
	r.declarations.moves = r.declarations.moves || !p.author.terse
	err = r.start(p.db.URL, p.config)
	if err != nil {
		return err
	}
	p.replicas = append(p.replicas, r)
	err = r.awaitReady()
	if err != nil {
		return err
	}
	return p.join(r)
}

// startUndeclared checks that a release cannot start without its declarations. The model hears
// nothing of that replica, so any effect of it is a fault.
func (p *player) startUndeclared(rel release) error {
	r := &replica{number: len(p.replicas), release: rel, script: &p.script}
	err := r.start(p.db.URL, p.config)
	if err != nil {
		return err
	}
	err = r.awaitReady()
	r.shutDown()
	<-r.ended
	if err == nil || !strings.Contains(err.Error(), "this deploy takes") {
		return fmt.Errorf("%w: the start without declarations gives %v, want a refusal", errWorker, err)
	}
	p.tally.refusals.Add(1)
	return nil
}

// join tells the model that r has become an owner or a standby.
func (p *player) join(r *replica) error {
	err := p.followTakeover()
	if err != nil {
		return err
	}
	p.model.standBy(r.release, must)
	return nil
}

// followTakeover waits until a replica works, and tells the model if its release is another one.
// The replicas race for the lock, so a history does not decide which standby wins.
func (p *player) followTakeover() error {
	p.noteUnclaimed()
	replicas := p.in(alive)
	if len(replicas) == 0 {
		return p.judgeBookings(nil)
	}
	var owner int
	found := await(func() bool {
		owner = slices.IndexFunc(replicas, func(r *replica) bool { return r.worker.Health().Owner })
		return owner >= 0
	})
	if !found {
		return fmt.Errorf("%w: no replica takes over: %s", errWorker, replicas[0].worker.Health().Reason)
	}
	next := replicas[owner].release
	err := p.judgeBookings(next)
	if err != nil {
		return err
	}
	err = p.author.check(next, replicas[owner].declarations)
	if err != nil {
		return err
	}
	p.author.ran = append(p.author.ran, next)
	queued, err := p.queued()
	if err != nil {
		return err
	}
	p.model.takeOver(next, queued)
	p.noteUnclaimed()
	for _, r := range replicas {
		err = p.author.check(r.release, r.declarations)
		if err != nil {
			return err
		}
		p.model.standBy(r.release, may)
	}
	return p.judgeBookings(nil)
}

// queued returns the names of the subscribers that have owed rows.
func (p *player) queued() (names []string, err error) {
	err = p.db.Pool.QueryRow(p.ctx, "SELECT array_agg(split_part(subscriber, '/', -1)) FROM events.outbox_owed").Scan(&names)
	return names, err
}

func (p *player) selected(which selection) []*replica {
	replicas := p.in(alive)
	switch which {
	case oldest:
		return replicas[:min(1, len(replicas))]
	case allReplicas:
		slices.Reverse(replicas) // Standbys tend to be younger, and need not take over first.
		return replicas
	}
	return slices.DeleteFunc(replicas, func(r *replica) bool {
		isNew := r.release.equal(p.replicas[len(p.replicas)-1].release)
		return isNew != (which == newRelease)
	})
}

func (p *player) end(how verb, which selection) error {
	// A shutdown would wait for the calls that a frozen transaction blocks.
	if p.hasFrozenTransaction() {
		how = kill
	}
	for _, r := range p.selected(which) {
		r.state = gone
		if how == kill {
			r.cutOff()
			r.shutDown()
		} else {
			err := r.stop()
			if err != nil {
				return err
			}
		}
		err := p.followTakeover()
		if err != nil {
			return err
		}
	}
	return nil
}

// hasFrozenTransaction reports whether a frozen handler may hold locks.
func (p *player) hasFrozenTransaction() bool { return p.trap != nil && p.trap.place == beforeCommit }

func (p *player) stall(s step) error {
	if p.trap != nil || len(p.in(alive)) == 0 {
		return nil
	}
	tx, e, err := p.insert(s)
	if err != nil {
		return err
	}
	working := slices.DeleteFunc(p.in(alive), func(r *replica) bool { return !r.release.subscribesLike(p.model.release) })
	p.trap = &trap{event: e.id, place: place(s.arg(2)), opened: make(chan struct{})}
	for _, r := range working {
		r.trap.Store(p.trap)
	}
	err = p.commit(tx, e)
	if err != nil {
		return err
	}
	calls := len(p.model.due(e))
	caught := await(func() bool { return int(p.trap.caught.Load()) >= calls })
	if !caught {
		return fmt.Errorf("%w: %s reached %d of %d handlers", errLost, e, p.trap.caught.Load(), calls)
	}
	for _, r := range working {
		r.state = frozen
		r.cutOff()
	}
	return p.followTakeover()
}

// wake lets the frozen replicas finish their calls, write the outcomes, and rejoin the group.
func (p *player) wake() error {
	if p.trap == nil {
		return nil
	}
	replicas := p.in(frozen)
	for _, r := range replicas {
		r.worker.Wake()
		noticed := await(func() bool { return !r.hasRole.Load() })
		if !noticed {
			return fmt.Errorf("%w: replica %d does not notice the loss of its session", errWorker, r.number)
		}
		r.state = alive
		r.network.heal()
	}
	close(p.trap.opened)
	p.trap = nil
	for _, r := range replicas {
		rejoined := await(func() bool {
			health := r.worker.Health()
			return r.hasRole.Load() && (health.Owner || health.Handling+health.Unsettled == 0)
		})
		if !rejoined {
			return fmt.Errorf("%w: replica %d does not rejoin: %+v", errWorker, r.number, r.worker.Health())
		}
	}
	return p.join(replicas[0])
}
