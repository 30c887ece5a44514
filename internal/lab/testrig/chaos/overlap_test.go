//go:build unix

package chaos

import "syscall"

// These episodes disturb the new replicas of a [rollout] during its overlap.

func (d *rollout) killStandby() episode {
	return episode{"kill the first standby, and start another", func(r *run) {
		r.kill(d.newReplicas[0])
		d.newReplicas[0] = r.start(d.next)
	}}
}

// cutOffStandbys writes no fault into the history. A standby has no events in flight, so its lost
// session must not excuse a repeat.
func (d *rollout) cutOffStandbys() episode {
	return episode{"end the sessions of the standbys", func(r *run) {
		for _, standby := range d.newReplicas {
			r.whileUp(func() { r.endSessions(standby) })
		}
	}}
}

func (d *rollout) freezeStandbys() episode {
	return episode{"briefly freeze the standbys", func(r *run) {
		d.signalNewReplicas(r, syscall.SIGSTOP)
		d.publish(r)
		d.signalNewReplicas(r, syscall.SIGCONT)
	}}
}

func (d *rollout) signalNewReplicas(r *run, s syscall.Signal) {
	for _, replica := range d.newReplicas {
		r.signal(replica, s)
	}
}

// withdrawCanary stops the new replicas, and deploys them again later. The events in between stay
// due, even though an old replica starts meanwhile. Status must name a problem until then.
func (d *rollout) withdrawCanary() episode {
	return episode{"stop the canary, restart an old replica, deploy the canary again", func(r *run) {
		r.stop(d.newReplicas...)
		d.publish(r)
		r.noteStuck(d.subscriber)
		restart(d.old.Group).play(r)
		d.startNewReplicas(r)
	}}
}

// loseToOldRelease lets the new release take over, and then lose the ownership to an old replica.
// The new replicas are frozen while their sessions end, so that the old one wins the race.
func (d *rollout) loseToOldRelease() episode {
	return episode{"the new release takes over, and an old replica wins the ownership back", func(r *run) {
		g := r.groups[d.old.Group]
		r.stop(g.replicas...)
		d.awaitNewReplicas(r)
		old := r.start(d.old)
		g.replicas = []*process{old}

		r.awaitCall(d.newReplicas[0])
		for _, replica := range d.newReplicas {
			endFault := r.fault(LostSession, replica.name)
			defer endFault()
		}
		d.signalNewReplicas(r, syscall.SIGSTOP)
		for _, replica := range d.newReplicas {
			r.whileUp(func() { r.endSessions(replica) })
		}
		r.awaitClosed(old.name+" to take partitions", old.working)
		d.publish(r)
		d.signalNewReplicas(r, syscall.SIGCONT)
	}}
}
