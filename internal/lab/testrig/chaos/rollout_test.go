//go:build unix

package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// rollout is a rolling deploy whose new release publishes a new event type. The release adds that
// type to a subscriber, or adds a subscriber that wants it. A rollout has three phases:
//
//  1. The new replicas start and stand by. Their events are due once the first one is ready.
//  2. In the overlap the old release skips those events, and a disturbance can happen.
//  3. In the takeover the old replicas end, and the subscriber must catch up.
type rollout struct {
	old, next  program
	subscriber string // the stored name of the subscriber that gains the type
	eventType  string

	overlap  track
	takeover episode
	// openThroughout keeps a publisher's transaction open from before phase 1 until after phase 3.
	openThroughout bool

	newReplicas []*process // while they are not yet the group's replicas
}

func (d *rollout) addsSubscriber() bool { return !slices.Contains(d.old.subscribers(), d.subscriber) }

// episode returns the whole rollout as one episode.
func (d *rollout) episode() episode {
	change := "type " + d.eventType + " to " + d.subscriber
	if d.addsSubscriber() {
		change = "subscriber " + d.subscriber
	}
	lines := []string{fmt.Sprintf("roll out %s, which adds %s:", d.next, change)}
	if d.openThroughout {
		lines = append(lines, "a transaction stays open")
	}
	for _, e := range d.overlap {
		lines = append(lines, e.text)
	}
	lines = append(lines, d.takeover.text)
	return episode{strings.Join(lines, "\n      "), d.play}
}

func (d *rollout) play(r *run) {
	began := r.now()
	defer r.changing(d.next.Group)()
	r.locked(func() {
		r.types += d.eventType
		if !d.addsSubscriber() {
			r.history.Subscribers[d.subscriber].Added[d.eventType] = Span{began, Never}
		}
	})
	open := r.begin(r.db.pool)
	defer open.end(RolledBack)
	if d.openThroughout {
		open.addOf(d.eventType, ofAcrossDeploy, 3)
	} else {
		r.must(open.end(RolledBack))
	}

	d.startNewReplicas(r)
	d.publish(r)
	for _, e := range d.overlap {
		r.perform(act{{e}})
		d.publish(r)
	}
	r.perform(act{{d.takeover}})
	_ = open.end(Committed) // A crash in the overlap has ended the transaction.
	d.finish(r, began)
}

// startNewReplicas starts two replicas of the new release. A transaction allocates its ids before
// the first replica starts, and commits after that replica is ready. A later id commits in between.
func (d *rollout) startNewReplicas(r *run) {
	late := r.begin(r.db.pool).addOf(d.eventType, ofAcrossStart, 3)
	defer late.end(RolledBack)
	r.must(r.begin(r.db.pool).addOf(firstTypes, ofOverlap, 2).end(Committed))

	first := r.start(d.next)
	r.expect(d.next, r.now())
	r.must(late.addOf(firstTypes, ofAcrossStart, 3).end(Committed))
	d.newReplicas = []*process{first, r.start(d.next)}
}

// publish commits events of the new type between events of other types. It returns when the
// subscribers of the old release have got the other types, so that release has seen the new one.
func (d *rollout) publish(r *run) {
	p := r.begin(r.db.pool)
	for range 2 {
		p.addOf(d.eventType, ofOverlap, 3)
		p.addOf(firstTypes, ofOverlap, 3)
	}
	r.must(p.end(Committed))
	r.catchUp(d.old.subscribers()...)
}

// stopOld is a takeover after a clean stop of the old replicas.
func (d *rollout) stopOld() episode {
	return episode{"stop the old replicas", func(r *run) {
		r.stop(r.groups[d.old.Group].replicas...)
		d.promote(r)
	}}
}

// killOld is a takeover from old replicas that die with events in flight.
func (d *rollout) killOld() episode {
	return episode{"kill the old replicas", func(r *run) {
		old := r.groups[d.old.Group].replicas
		r.awaitCall(old[0])
		for _, replica := range old {
			r.kill(replica)
		}
		d.promote(r)
	}}
}

// promote makes the new replicas the group's replicas, and waits until they work.
func (d *rollout) promote(r *run) {
	g := r.groups[d.next.Group]
	g.program = d.next
	g.replicas = d.newReplicas
	d.awaitNewReplicas(r)
}

func (d *rollout) awaitNewReplicas(r *run) {
	for _, replica := range d.newReplicas {
		r.awaitClosed(replica.name+" to take partitions", replica.working)
	}
}

// finish ends the rollout in the history, and waits for the skipped events. A standby's
// subscriptions do not hold up the archive, so no archive may run until the takeover is complete.
func (d *rollout) finish(r *run, began time.Duration) {
	r.db.deleting.Lock()
	defer r.db.deleting.Unlock()
	if d.addsSubscriber() {
		r.unprotect([]string{d.subscriber}, began)
	} else {
		r.locked(func() { r.history.Subscribers[d.subscriber].Added[d.eventType] = Span{began, r.now()} })
	}
	r.catchUp(d.subscriber)
}
