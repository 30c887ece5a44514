package listener

import (
	"slices"
	"time"
)

// State is a snapshot of a [Listener]'s health.
type State struct {
	// Connected is true while a session listens on every channel.
	Connected bool
	// Healthy is true while notifications are known to arrive. While it is false, the caller should
	// poll frequently.
	Healthy bool
	// Degraded is true while the listener is known not to work, or cannot be checked. A listener is
	// neither healthy nor degraded while it starts, after it has stopped, and while it verifies a
	// call of [Listener.Suspect].
	Degraded bool
	// Reason explains in one line why the listener is not healthy.
	Reason string
	// Reconnects is the number of times that the listener has resumed after losing its session.
	Reconnects int64
}

// machine is the listener's state machine. It has no connection and no clock. It decides when to
// send a test notification (a probe), and judges the session by whether that arrives (the echo).
//
// The phase describes what the listener is waiting for. Each phase has at most one deadline, and at
// most one probe is outstanding.
//
//   - down: There is no session. Losing the session leads here from any phase. There is no
//     deadline, because reconnecting can take arbitrarily long.
//   - opening: The session is connected, but LISTEN has not completed for every channel. On
//     timeout, the session is closed.
//   - ready: The session is listening, and no probe is outstanding. The next probe is due
//     immediately after LISTEN or a suspicion, one interval after an echo, and shortly after a
//     failure to send.
//   - sending: A probe is being sent. There is no deadline, because a slow pool must not count
//     against the session. The echo can arrive before the send returns.
//   - awaiting: The probe is committed. On timeout, the session is closed.
//   - closing: The session is being closed. There is no deadline, because pgxlisten will report
//     its end.
//
// Only the echo of the latest probe counts. A suspicion does not replace an outstanding probe,
// because repeated suspicions could then postpone the deadline forever.
//
// The trust level determines the health that the listener reports.
//
//   - unproven: No probe has completed yet.
//   - trusted: The last completed probe was echoed. Only an echo leads here.
//   - suspected: A poll has found work for which no notification arrived. This is not logged,
//     because a poll can be faster than a notification. A probe decides the next level.
//   - degraded: There is a fault, such as a lost session, a missing echo, a LISTEN timeout or a
//     failure to send. Only an echo ends it, because a reconnect proves nothing.
//
// The machine reports the first echo, each change to degraded, and each recovery. During an outage,
// it also reports each new fault that needs an operator.
type machine struct {
	timing timing

	phase   phase
	due     time.Time // deadline of the phase, or zero
	seq     uint64    // sequence number of the latest probe
	echoed  bool      // whether the current session has received an echo
	listens int64     // number of sessions that have completed LISTEN

	trust     trust
	reason    string
	downSince time.Time
	reported  []string // persistent faults already reported in this outage
	changes   []change
}

// timing holds the durations from [Config] that the machine needs.
type timing struct {
	listen   time.Duration // timeout for LISTEN on a new session
	interval time.Duration // delay between an echo and the next probe
	echo     time.Duration // timeout for an echo, and retry delay after a failure to send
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

// action is the I/O that the machine asks the listener to perform.
type action int

const (
	nothing action = iota
	sendProbe
	closeSession
)

// change is a change of health that must be reported.
type change struct {
	state State
	// repeated is true for an additional fault during an outage that was already reported.
	repeated bool
	// downFor is the duration of the outage, if this change ends one.
	downFor time.Duration
}

func (m *machine) state() State {
	return State{
		Connected:  m.phase == ready || m.phase == sending || m.phase == awaiting,
		Healthy:    m.trust == trusted,
		Degraded:   m.trust == degraded,
		Reason:     m.reason,
		Reconnects: max(0, m.listens-1),
	}
}

// takeChanges returns the unreported changes, oldest first, and clears them.
func (m *machine) takeChanges() []change {
	taken := m.changes
	m.changes = nil
	return taken
}

// connected records that a new session was opened.
func (m *machine) connected(now time.Time) {
	m.phase = opening
	m.due = now.Add(m.timing.listen)
	m.echoed = false
}

// listened records that LISTEN has completed for every channel.
func (m *machine) listened(now time.Time) {
	if m.phase != opening {
		return
	}
	m.phase = ready
	m.due = now
	m.listens++
}

// tick advances the machine if its deadline has passed, and returns the action to perform. For
// sendProbe, m.seq is the probe's sequence number.
func (m *machine) tick(now time.Time) action {
	if m.due.IsZero() || now.Before(m.due) {
		return nothing
	}
	m.due = time.Time{}
	switch m.phase {
	case opening:
		return m.giveUp(listenTimeoutFault(m.timing.listen), now)
	case awaiting:
		if m.echoed {
			return m.giveUp(wentSilentFault(m.timing.echo), now)
		}
		return m.giveUp(neverEchoedFault(m.timing.echo), now)
	case ready:
		m.phase = sending
		m.seq++
		return sendProbe
	default: // the other phases have no deadline
		return nothing
	}
}

func (m *machine) giveUp(f fault, now time.Time) action {
	m.phase = closing
	m.degrade(f, now)
	return closeSession
}

// sent records that the probe seq was committed.
func (m *machine) sent(seq uint64, now time.Time) {
	if m.phase == sending && m.seq == seq {
		m.phase = awaiting
		m.due = now.Add(m.timing.echo)
	}
}

// sendFailed records that the probe seq could not be sent. The session is kept, because it may
// still work.
func (m *machine) sendFailed(seq uint64, f fault, now time.Time) {
	if m.phase == sending && m.seq == seq {
		m.phase = ready
		m.due = now.Add(m.timing.echo)
		m.degrade(f, now)
	}
}

// echo records that the probe seq has arrived. It returns false if that probe is not outstanding.
func (m *machine) echo(seq uint64, now time.Time) bool {
	outstanding := m.phase == sending || m.phase == awaiting
	if !outstanding || m.seq != seq {
		return false
	}
	m.phase = ready
	m.due = now.Add(m.timing.interval)
	m.echoed = true

	before := m.trust
	m.trust = trusted
	m.reason = ""
	m.reported = nil
	switch before {
	case unproven:
		m.changes = append(m.changes, change{state: m.state()})
	case degraded:
		m.changes = append(m.changes, change{state: m.state(), downFor: now.Sub(m.downSince)})
	case trusted, suspected: // no outage was reported, so there is no recovery to report
	}
	return true
}

// suspect records that a poll has found work for which no notification arrived.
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

// lost records that the session has ended or could not be opened.
func (m *machine) lost(f fault, now time.Time) {
	expected := m.phase == closing // giveUp has already recorded the real cause
	m.phase = down
	m.due = time.Time{}
	if !expected {
		m.degrade(f, now)
	}
}

// stopped records that the listener has shut down.
func (m *machine) stopped() {
	m.phase = down
	m.due = time.Time{}
	m.trust = unproven
	m.reason = "stopped"
}

// degrade records a fault. It reports a change if the fault starts an outage, or is a persistent
// fault that is new in this outage.
func (m *machine) degrade(f fault, now time.Time) {
	before := m.trust
	m.trust = degraded
	m.reason = f.reason
	isNew := f.persistent != "" && !slices.Contains(m.reported, f.persistent)
	if isNew {
		m.reported = append(m.reported, f.persistent)
	}
	switch {
	case before != degraded:
		m.downSince = now
		m.changes = append(m.changes, change{state: m.state()})
	case isNew:
		m.changes = append(m.changes, change{state: m.state(), repeated: true})
	}
}
