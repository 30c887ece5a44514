package partitionlock

import (
	"time"

	"github.com/outbox/outbox/poller/internal/session"
)

const (
	// stallThreshold is the time between two responses at which a standby assumes that the pooler
	// has stalled. It is shorter than the stall that makes the owner release its lock.
	stallThreshold = session.StallLimit / 2
	// reclaimWindow is the time that the former owner gets to reconnect. Its attempts are up to 3 s
	// apart.
	reclaimWindow = 10 * time.Second
)

// precedence lets the owner, the worker that held the group's lock, reclaim that lock after the
// pooler has stalled. The owner may still have running handlers and unwritten outcomes, and a
// standby would deliver those events again.
//
// So a standby that has noticed the stall yields: it only watches the lock, until the lock is taken
// or has been free for reclaimWindow. Mutual exclusion still depends on the lock alone.
//
// The zero value does not yield. It is the state of a new worker and of a former owner.
type precedence struct {
	respondedAt time.Time // the pooler's last response to this standby
	late        bool      // that response came after a stall
	yielding    bool      // there was a stall, and no owner has been seen since
	freeSince   time.Time // when the lock was first seen free; zero while it is taken
}

// recordResponse records that the pooler has given this worker a session.
func (p *precedence) recordResponse(now time.Time) {
	waited := now.Sub(p.respondedAt)
	if !p.freeSince.IsZero() && waited > session.StallLimit {
		// The owner could not reconnect either, so a long stall must not use up its window.
		p.freeSince = p.freeSince.Add(waited - session.StallLimit)
	}
	p.late = !p.respondedAt.IsZero() && waited >= stallThreshold
	p.yielding = p.yielding || p.late
	p.respondedAt = now
}

// recordLock records whether the lock is taken. A holder seen right after a stall may be about to
// release it, so the standby keeps yielding in that case.
func (p *precedence) recordLock(taken bool, now time.Time) {
	switch {
	case taken:
		p.yielding = p.late
		p.freeSince = time.Time{}
	case p.freeSince.IsZero():
		p.freeSince = now
	}
}

// mayTry reports whether the worker may try the lock.
func (p *precedence) mayTry(now time.Time) bool {
	if !p.yielding {
		return true
	}
	return !p.freeSince.IsZero() && now.Sub(p.freeSince) >= reclaimWindow
}
