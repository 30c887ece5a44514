package poller

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/poller/internal/gate"
)

// epoch makes times that survive a change of the wall clock.
var epoch = time.Now()

// stats is what [Poller.Stats] reports.
type stats struct {
	rescues    atomic.Int64
	lastSweep  atomic.Int64 // nanoseconds since epoch
	oldestUS   atomic.Int64
	polling    atomic.Bool // events arrive without notifications
	members    atomic.Int64
	partitions atomic.Int64
	keeper     atomic.Bool
	wakes      wakes
}

// endTerm forgets what is true of an owner only.
func (s *stats) endTerm() {
	s.lastSweep.Store(0)
	s.oldestUS.Store(0)
	s.members.Store(0)
	s.partitions.Store(0)
	s.keeper.Store(false)
}

// Stats is a snapshot of what the poller is doing.
type Stats struct {
	// Owner is true while this worker fetches; else it is a standby.
	Owner bool
	// Partitions is how many of the [Partitions] this worker has.
	Partitions int
	// Keeper is true while this worker does what one does for all: see [Poller.Keeper].
	Keeper bool
	// InFlight is how many events have been fetched and not yet settled, Handling how many of them
	// a handler is working on, Unsettled how many outcomes wait for the database.
	InFlight, Handling, Unsettled int
	// SettleError is why outcomes cannot be written; empty: they can.
	SettleError string
	// FetchError is why events cannot be fetched, or take long; empty: they can.
	FetchError string
	// SettleCause and FetchCause are the errors that those two texts come from.
	SettleCause, FetchCause error `json:"-"`
	// SessionPID is the server's process that holds this worker's lock; 0 on a standby.
	SessionPID int32
	// LastSweep is when this owner's sweep last got through a subscriber's checkpoint; zero: it has
	// not, or this worker is a standby.
	LastSweep time.Time
	// OldestPending is the age of the oldest event in flight, by its occurred_at. It is updated
	// each second.
	OldestPending time.Duration
	// Rescues counts events that only the sweep found. It should stay 0.
	Rescues int64
	// NotEnvelopes counts events whose payload was not an envelope.
	NotEnvelopes int64
	// Unannounced is true while events arrive that no notification announced.
	Unannounced bool
	// Wakes counts what had this worker look for events.
	Wakes Wakes
	// Gate says whether publishers announce their events to this worker, while it is the owner.
	Gate GateState
	// Receivers has the receiver of each subscriber.
	Receivers []Receiver
}

// Receiver says whether the receiver of a subscriber is there.
type Receiver struct {
	Subscriber string
	// AwaySince is when it was noticed that the receiver is unavailable; zero: it is there.
	AwaySince time.Time
	// Reason is the error that showed it.
	Reason string
}

// Stats returns a snapshot. It is cheap and asks nothing of the database.
func (p *Poller) Stats() Stats {
	s := Stats{
		Owner:         p.Owner(),
		Partitions:    int(p.stats.partitions.Load()),
		Keeper:        p.Keeper(),
		Unsettled:     p.settler.Left(),
		SettleCause:   cmp.Or(p.settler.Err(), p.stamper.Err()),
		FetchCause:    p.fetching.Err(),
		OldestPending: time.Duration(p.stats.oldestUS.Load()) * time.Microsecond,
		Rescues:       p.stats.rescues.Load(),
		NotEnvelopes:  p.handlers.NotEnvelopes(),
		Unannounced:   p.stats.polling.Load(),
		Wakes:         p.stats.wakes.counts(),
	}
	if s.SettleCause != nil {
		s.SettleError = s.SettleCause.Error()
	}
	if s.FetchCause != nil {
		s.FetchError = s.FetchCause.Error()
	}
	if session := p.session.Load(); session != nil {
		s.SessionPID = session.PID
	}
	if g := p.currentGate.Load(); g != nil {
		s.Gate = GateState(g.Now())
	}
	m := p.memory()
	s.InFlight, s.Handling = m.Counts()
	for i, name := range p.cfg.Subscribers {
		if !s.Owner {
			break
		}
		r := Receiver{Subscriber: name}
		if is := m.subscribers[i].lanes.Receiver(); !is.AwaySince.IsZero() {
			r.AwaySince = is.AwaySince
			r.Reason = is.Reason
		}
		s.Receivers = append(s.Receivers, r)
	}
	if at := p.stats.lastSweep.Load(); at != 0 {
		s.LastSweep = epoch.Add(time.Duration(at))
	}
	return s
}

// GateState says whether publishers announce their events: see migrations/00009_gate.sql.
type GateState int32

const (
	// GateOpen: they need not, and the worker looks every few milliseconds.
	GateOpen = GateState(gate.Open)
	// GateClosing: those that begin do, those that are under way need not. The worker looks, at
	// first every few milliseconds.
	GateClosing = GateState(gate.Closing)
	// GateClosed: all do. The worker sleeps until one does.
	GateClosed = GateState(gate.Closed)
	// GateLost: the gate's session is not connected. They need not, and the worker looks.
	GateLost = GateState(gate.Lost)
	// GateElsewhere: another worker keeps it, and tells this one when to look.
	GateElsewhere = GateState(gate.Elsewhere)
)
