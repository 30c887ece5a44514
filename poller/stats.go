package poller

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/poller/internal/gate"
)

// epoch is the base for times that are stored as integers. Offsets from it use the monotonic clock,
// so changes of the wall clock do not affect them.
var epoch = time.Now()

// stats holds the live values behind [Poller.Stats].
type stats struct {
	rescues     atomic.Int64
	lastSweep   atomic.Int64 // offset from the variable epoch, in nanoseconds
	oldestUS    atomic.Int64 // [Stats.OldestPending] in microseconds
	unannounced atomic.Bool  // events arrive without notifications
	members     atomic.Int64
	partitions  atomic.Int64
	leader      atomic.Bool
	peerSilent  atomic.Bool  // another replica may be frozen or gone
	fleet       atomic.Int64 // the workers of all groups
	stopBy      atomic.Pointer[time.Time]
	wakes       wakeCounters
}

// endTerm resets the values that apply only while the worker holds its group's lock.
func (s *stats) endTerm() {
	s.lastSweep.Store(0)
	s.oldestUS.Store(0)
	s.members.Store(0)
	s.partitions.Store(0)
	s.leader.Store(false)
}

// Stats is a snapshot of what the poller is doing.
type Stats struct {
	// Owner is true while this worker holds its group's lock, and false on a standby.
	Owner bool
	// Partitions is the number of partitions that this worker holds, out of 64.
	Partitions int
	// Keeper is true while this worker is the leader of its group. See [Poller.Keeper].
	Keeper bool
	// InFlight counts fetched events whose outcomes are not yet committed, for the subscriber that
	// has the most. Handling counts the events that handlers are working on; a batch counts once
	// per aggregate. Unsettled counts outcomes that are waiting to be written.
	InFlight, Handling, Unsettled int
	// SettleCause is why outcomes cannot be written. It is nil while writes succeed.
	SettleCause error
	// FetchCause is why fetches are failing or slow. It is nil while they succeed.
	FetchCause error
	// SessionPID is the PostgreSQL backend that holds this worker's lock. It is 0 on a standby.
	SessionPID int32
	// LastSweep is when the sweep, the background scan for missed events, last finished a
	// subscriber's turn. It is zero before that, and on a standby.
	LastSweep time.Time
	// OldestPending is the age of the oldest event in flight, by its occurred_at. It is updated
	// each second.
	OldestPending time.Duration
	// Rescues counts events that only the sweep found. It should stay 0.
	Rescues int64
	// NotEnvelopes counts events whose payload was not an envelope.
	NotEnvelopes int64
	// Unannounced is true while events are arriving without the expected notifications.
	Unannounced bool
	// Wakes counts this worker's wake-ups by cause.
	Wakes Wakes
	// GateLost is true while the session of an owner's gate is disconnected. Publishers then need
	// not notify, and the worker polls.
	GateLost bool
	// StopBy is when a shutdown will cancel the running handlers. It is zero before the shutdown.
	StopBy time.Time
	// Receivers has one entry per subscriber. It is empty on a standby.
	Receivers []Receiver
	// Pauses lists the pauses of ten seconds or more that receivers have requested, while they
	// last.
	Pauses []Pause
}

// Pause is a period in which the worker starts no call for a subscriber, at its receiver's request.
type Pause struct {
	Subscriber string
	// Since is [Receiver.AwaySince], and Until is the end of the pause.
	Since, Until time.Time
	// Reason is the error of the receiver's latest refusal.
	Reason string
	// EndsOnResume is true if the worker has noticed that an operator has paused the subscriber
	// too.
	EndsOnResume bool
}

// Receiver describes the availability of the system that a subscriber delivers to.
type Receiver struct {
	Subscriber string
	// AwaySince is when the circuit breaker opened, or when the receiver began a long period of
	// throttling every call. It is zero while the receiver is available.
	AwaySince time.Time
	// Reason is the error that showed the receiver to be unavailable.
	Reason string
	// Rate is the adaptive rate limit in calls per second, or 0 if the worker does not limit itself.
	// RateReason is the error that last lowered the limit.
	Rate       float64
	RateReason string
}

// Stats returns a snapshot. It is cheap and does not query the database.
func (p *Poller) Stats() Stats {
	s := Stats{
		Owner:         p.isOwner(),
		Partitions:    int(p.stats.partitions.Load()),
		Keeper:        p.Keeper(),
		Unsettled:     p.settler.Unsettled(),
		SettleCause:   cmp.Or(p.settler.Err(), p.stamper.Err()),
		FetchCause:    p.fetchHealth.Err(),
		OldestPending: time.Duration(p.stats.oldestUS.Load()) * time.Microsecond,
		Rescues:       p.stats.rescues.Load(),
		NotEnvelopes:  p.handlers.NotEnvelopes(),
		Unannounced:   p.stats.unannounced.Load(),
		Wakes:         p.stats.wakes.snapshot(),
	}
	if by := p.stats.stopBy.Load(); by != nil {
		s.StopBy = *by
	}
	if session := p.session.Load(); session != nil {
		s.SessionPID = session.PID
	}
	if g := p.currentGate.Load(); g != nil {
		s.GateLost = g.State() == gate.Lost
	}
	m := p.memory()
	s.InFlight, s.Handling = m.Counts()
	for i, name := range p.cfg.Subscribers {
		if !s.Owner {
			break
		}
		lanes := m.subscribers[i].lanes
		paused := lanes.Paused() // First, or a pause that a resume has just ended would seem to last.
		status := lanes.Receiver()
		if pause := status.Pause; !pause.Until.IsZero() {
			s.Pauses = append(s.Pauses, Pause{
				Subscriber:   name,
				Since:        status.UnavailableSince,
				Until:        pause.Until,
				Reason:       pause.Reason,
				EndsOnResume: paused,
			})
		}
		r := Receiver{Subscriber: name}
		if status.Rate > 0 {
			r.Rate = status.Rate
			r.RateReason = status.Reason
		}
		if !status.UnavailableSince.IsZero() {
			r.AwaySince = status.UnavailableSince
			r.Reason = status.Reason
		}
		s.Receivers = append(s.Receivers, r)
	}
	if at := p.stats.lastSweep.Load(); at != 0 {
		s.LastSweep = epoch.Add(time.Duration(at))
	}
	return s
}
