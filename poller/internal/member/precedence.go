package member

import (
	"time"

	"github.com/outbox/outbox/poller/internal/session"
)

const (
	// lateAfter is the time between two answers from which a standby assumes a stall of the pooler.
	// It is less than the stall that makes an owner give up its lock.
	lateAfter = session.StallLimit / 2
	// comeback is how long a former owner has to connect again. Its tries are up to 3 s apart.
	comeback = 10 * time.Second
)

// precedence lets a pooled owner take its lock back after a stall of the pooler. That owner may
// have handlers running and outcomes to write, which a standby would repeat. So a standby that has
// waited for the pooler too only watches the lock, until it has an owner or has stayed free for
// long. The lock alone still decides who works.
//
// The zero value belongs to a worker that is no standby, and may try the lock at once.
type precedence struct {
	answered  time.Time // the pooler's last answer to this standby
	late      bool      // that answer was late
	yields    bool      // there was a stall, and no owner has been seen since
	freeSince time.Time // of the lock, while the standby yields; zero: it was taken
}

// noteAnswer records that the pooler has given this worker a session.
func (p *precedence) noteAnswer(now time.Time) {
	p.late = !p.answered.IsZero() && now.Sub(p.answered) >= lateAfter
	p.yields = p.yields || p.late
	p.answered = now
}

// noteLock records whether somebody has the lock. An owner that is seen right after a stall may be
// about to give it up.
func (p *precedence) noteLock(taken bool, now time.Time) {
	switch {
	case taken:
		p.yields = p.late
		p.freeSince = time.Time{}
	case p.freeSince.IsZero():
		p.freeSince = now
	}
}

// mayTry reports whether the worker may try the lock.
func (p *precedence) mayTry(now time.Time) bool {
	return !p.yields || !p.freeSince.IsZero() && now.Sub(p.freeSince) >= comeback
}
