package listener

import (
	"slices"
	"time"
)

// State is what a [Listener] knows about itself.
type State struct {
	// Connected is true while a session listens on every channel.
	Connected bool
	// Healthy is true while notifications are known to arrive. While it is false, poll fast.
	Healthy bool
	// Degraded is true while the listener is known not to work, or cannot be checked. A listener
	// that starts, has stopped or is under suspicion is neither healthy nor degraded.
	Degraded bool
	// Reason says in one line why the listener is not healthy.
	Reason string
	// LastEcho is when a probe last came back, or Config.Alive replaced one; zero before that.
	LastEcho time.Time
	// Reconnects counts how often the listener has listened again after it had lost its session.
	Reconnects int64
}

// machine is the state of a listener, without its connection and its clock. It has two parts: the
// phase says what it waits for, and the trust says what it reports.
//
// The phases. Each waits for one point in time at most, and at most one probe is under way.
//
//   - down: there is no session. A lost session leads here from every phase. Nothing is due,
//     because reconnecting may take any time.
//   - opening: there is a session, and LISTEN is not answered on every channel yet. If no answer
//     comes in time, the session is closed.
//   - ready: the session listens, and no probe is under way. The next probe is due at once after
//     LISTEN or a suspicion, an interval after an echo, and soon after a probe that could not be
//     sent.
//   - sending: a probe is being sent. Nothing is due, because a slow pool must not count against
//     the listener. The echo can come before sending has returned.
//   - awaiting: the probe is committed. If no echo comes in time, the session is closed.
//   - closing: the session was given up. Nothing is due, because its end will be reported.
//
// Only the echo of the newest probe counts. A suspicion does not replace a probe that is under way:
// else repeated suspicions would move the deadline for ever.
//
// The trust.
//
//   - unproven: nothing is known yet.
//   - trusted: the echo of the newest probe has come. Only an echo leads here.
//   - suspected: work was found that no notification announced. Nothing is logged, because a poll
//     can be faster than a notification. An echo ends it; a missing one makes the listener
//     degraded.
//   - degraded: there is a fault, such as a lost session, a missing echo, no answer to LISTEN, or a
//     probe that could not be sent. Only an echo ends it, because a reconnect proves nothing.
//
// These changes are reported, once each: the first trust, every entry into degraded, and every
// return from it to trusted. A new fault that only a person can repair is reported during an outage
// too.
type machine struct {
	timing timing

	phase    phase
	due      time.Time // zero: nothing is due
	seq      uint64    // of the newest probe
	heard    bool      // this session has heard an echo
	listens  int64     // sessions that have listened
	lastEcho time.Time

	trust     trust
	reason    string
	downSince time.Time
	told      []string // the lasting faults reported in this outage
	changes   []change
}

// timing has the durations of [Config] that the machine needs.
type timing struct {
	listen   time.Duration // from the connection to the answer to LISTEN
	interval time.Duration // from an echo to the next probe
	echo     time.Duration // from the probe to its echo, and from an unsent probe to the next
}

type phase int

const (
	down phase = iota
	opening
	ready
	sending
	awaiting
	closing
)

type trust int

const (
	unproven trust = iota
	trusted
	suspected
	degraded
)

// action is what the machine wants done.
type action int

const (
	nothing action = iota
	sendProbe
	closeSession
)

// change is something to report.
type change struct {
	state State
	// repeated marks a further fault in an outage that was reported already.
	repeated bool
	// downFor is how long the outage lasted that ends with this change.
	downFor time.Duration
}

func (m *machine) state() State {
	return State{
		Connected:  m.phase == ready || m.phase == sending || m.phase == awaiting,
		Healthy:    m.trust == trusted,
		Degraded:   m.trust == degraded,
		Reason:     m.reason,
		LastEcho:   m.lastEcho,
		Reconnects: max(0, m.listens-1),
	}
}

// takeChanges returns what to report, oldest first, and forgets it.
func (m *machine) takeChanges() []change {
	taken := m.changes
	m.changes = nil
	return taken
}

// connected: there is a new session.
func (m *machine) connected(now time.Time) {
	m.phase = opening
	m.due = now.Add(m.timing.listen)
	m.heard = false
}

// listened: LISTEN has been answered for every channel.
func (m *machine) listened(now time.Time) {
	if m.phase != opening {
		return
	}
	m.phase = ready
	m.due = now
	m.listens++
}

// tick does what is due. For sendProbe, seq is the probe's number.
func (m *machine) tick(now time.Time) action {
	if m.due.IsZero() || now.Before(m.due) {
		return nothing
	}
	m.due = time.Time{}
	switch m.phase {
	case opening:
		return m.giveUp(unanswered(m.timing.listen), now)
	case awaiting:
		if m.heard {
			return m.giveUp(silent(m.timing.echo), now)
		}
		return m.giveUp(neverHeard(m.timing.echo), now)
	case ready:
		m.phase = sending
		m.seq++
		return sendProbe
	default: // nothing is ever due in the others
		return nothing
	}
}

func (m *machine) giveUp(f fault, now time.Time) action {
	m.phase = closing
	m.degrade(f, now)
	return closeSession
}

// sent: probe seq has been committed.
func (m *machine) sent(seq uint64, now time.Time) {
	if m.phase == sending && m.seq == seq {
		m.phase = awaiting
		m.due = now.Add(m.timing.echo)
	}
}

// unsent: probe seq could not be sent. The session may be fine, so it stays.
func (m *machine) unsent(seq uint64, f fault, now time.Time) {
	if m.phase == sending && m.seq == seq {
		m.phase = ready
		m.due = now.Add(m.timing.echo)
		m.degrade(f, now)
	}
}

// echo: probe seq came back. It reports whether that was the newest one.
func (m *machine) echo(seq uint64, now time.Time) bool {
	if m.phase != sending && m.phase != awaiting || m.seq != seq {
		return false
	}
	m.phase = ready
	m.due = now.Add(m.timing.interval)
	m.heard = true
	m.lastEcho = now

	before := m.trust
	m.trust = trusted
	m.reason = ""
	m.told = nil
	switch before {
	case unproven:
		m.changes = append(m.changes, change{state: m.state()})
	case degraded:
		m.changes = append(m.changes, change{state: m.state(), downFor: now.Sub(m.downSince)})
	case trusted, suspected: // nothing was reported
	}
	return true
}

// suspect: work was found that no notification announced.
func (m *machine) suspect(reason string, now time.Time) {
	if m.trust != trusted {
		return
	}
	m.trust = suspected
	m.reason = reason
	if m.phase == ready {
		m.due = now
	}
}

// lost: the session ended, or could not be opened.
func (m *machine) lost(f fault, now time.Time) {
	given := m.phase == closing // this listener closed it, so f is no news
	m.phase = down
	m.due = time.Time{}
	if !given {
		m.degrade(f, now)
	}
}

// stopped: the listener was told to stop.
func (m *machine) stopped() {
	m.phase = down
	m.due = time.Time{}
	m.trust = unproven
	m.reason = "stopped"
}

func (m *machine) degrade(f fault, now time.Time) {
	before := m.trust
	m.trust = degraded
	m.reason = f.reason
	news := f.lasting != "" && !slices.Contains(m.told, f.lasting)
	if news {
		m.told = append(m.told, f.lasting)
	}
	switch {
	case before != degraded:
		m.downSince = now
		m.changes = append(m.changes, change{state: m.state()})
	case news:
		m.changes = append(m.changes, change{state: m.state(), repeated: true})
	}
}
