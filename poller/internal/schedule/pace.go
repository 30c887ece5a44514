package schedule

import "time"

// Pace decides when to fetch, and, from how fast events arrive, whether publishers should announce
// them. It is pure.
//
// An announcement is the fastest wake, and costs an idle worker nothing; but publishers that
// announce commit one after another (migrations/00009_gate.sql). So the gate is wanted closed until
// announcements come fast, or publishers are seen waiting for one another, and then open for as
// long as a look every few milliseconds finds enough.
type Pace struct {
	limits     PaceLimits
	Open       bool // no announcements wanted
	congestion congestion
	look       time.Time // when to look, while publishers may be silent
	rest       time.Duration
	poll       fallback

	began     time.Time // of the window
	count     int       // in the window: announcements while closed, events while open
	last      time.Time // announcement
	Frequent  bool      // announcements come often enough to ask whether publishers wait for one another
	contended int       // readings that saw publishers wait for one another, less those that did not
}

// NewPace returns a pace whose fallback polls at two intervals: with notifications, and without.
func NewPace(limits PaceLimits, slow, fast time.Duration) Pace {
	return Pace{limits: limits, poll: fallback{slow: slow, fast: fast}}
}

// RestartPoll makes the fallback's interval begin at a fetch.
func (p *Pace) RestartPoll(fetched time.Time, listening bool) { p.poll.fetched(fetched, listening) }

// Found takes in who found new events, and reports whether the poll came before a wake.
func (p *Pace) Found(events int, byWake bool) (pollFirst bool) { return p.poll.found(events, byWake) }

// Unannounced reports whether events come without notifications. Once is a race between the poll
// and a notification; twice in a row is not.
func (p *Pace) Unannounced() bool { return p.poll.missed > 1 }

// PaceLimits are the numbers of a pace.
type PaceLimits struct {
	// OpenAt announcements within OpenWithin open the gate.
	OpenAt     int
	OpenWithin time.Duration
	// It stays open while a window of KeepWithin brings KeepAt events.
	KeepAt     int
	KeepWithin time.Duration
	// Look is the pause between two looks, unless the server is congested. While the gate is on its
	// way to being closed and nothing comes it doubles, up to LookAtMost.
	Look, LookAtMost time.Duration
}

// DefaultPace opens at 800 announcements a second and closes below 400 events. Up to there a worker
// that is woken costs less than one that looks, and is faster.
var DefaultPace = PaceLimits{
	OpenAt: 16, OpenWithin: 20 * time.Millisecond,
	KeepAt: 20, KeepWithin: 50 * time.Millisecond,
	Look: 300 * time.Microsecond, LookAtMost: 250 * time.Millisecond,
}

const (
	// contention is how many publishers wait for one another's announcements where it pays to have
	// none, however few those are: on a disk that flushes slowly they never come fast. It pays if
	// that is seen more often than not, contentionSeen times more.
	contention     = 2
	contentionSeen = 4
	// frequent is how far apart announcements may be that come often.
	frequent = 50 * time.Millisecond
)

// Reason is why the loop fetches.
type Reason int

const (
	ForMore Reason = iota // the last page was full, or something has to be read again
	ForWake               // somebody has announced an event
	ForLook               // publishers may be silent
	ForPoll               // a notification may have been lost
)

// Signs is what speaks for a fetch.
type Signs struct {
	Woken     bool // see ForWake
	Listening bool // notifications are known to arrive
	Announced bool // publishers announce all that they commit: the gate is closed
}

// Next returns when all readers are to fetch, and why. While no announcements are wanted a wake can
// wait for the next look: publishers come so fast that one fetch for each would be too many.
func (p *Pace) Next(now time.Time, s Signs) (at time.Time, why Reason) {
	switch {
	case p.Open:
		return p.look, ForLook
	case s.Woken:
		return now, ForWake
	}
	at = p.poll.at(s.Listening, now)
	if s.Announced {
		return at, ForPoll
	}
	if p.look.Before(at) {
		at = p.look
	}
	return at, ForLook
}

// Announced takes in that so many announcements came.
func (p *Pace) Announced(now time.Time, n int) {
	if n == 0 || p.Open {
		return
	}
	p.Frequent = n > 1 || now.Sub(p.last) < frequent
	p.last = now
	if now.Sub(p.began) > p.limits.OpenWithin {
		p.began = now
		p.count = 0
	}
	p.count += n
	if p.count >= p.limits.OpenAt {
		p.set(now, true)
	}
}

// Waiting takes in that so many publishers are waiting to announce.
func (p *Pace) Waiting(now time.Time, publishers int) {
	if publishers < contention {
		p.contended = max(0, p.contended-1)
	} else if p.contended++; p.contended >= contentionSeen && !p.Open {
		p.set(now, true)
	}
}

// Fetched takes in a fetch that has just ended. Its statement took so long, and found so many new
// events.
func (p *Pace) Fetched(now time.Time, took time.Duration, events int) {
	if p.Open {
		p.count += events
		if now.Sub(p.began) > p.limits.KeepWithin {
			p.set(now, p.count >= p.limits.KeepAt)
		}
	}
	switch {
	case p.Open:
		p.rest = p.congestion.pauseAfter(took, p.limits.Look)
	case events > 0:
		p.rest = p.limits.Look
	default:
		p.rest = min(max(p.limits.Look, 2*p.rest), p.limits.LookAtMost)
	}
	p.look = now.Add(p.rest)
}

// LookSoon has the next look come soon: something has changed with the gate.
func (p *Pace) LookSoon(now time.Time) {
	p.rest = p.limits.Look
	if soon := now.Add(p.rest); soon.Before(p.look) {
		p.look = soon
	}
}

// set begins a window.
func (p *Pace) set(now time.Time, open bool) {
	p.Open = open
	p.began = now
	p.count = 0
	p.contended = 0
}
