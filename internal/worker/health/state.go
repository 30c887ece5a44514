package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

// State is a snapshot of a worker. The zero value describes one that is not running.
type State struct {
	Running  bool
	Poller   poller.Stats
	Listener listener.State
	Degraded bool
	Reason   string
	// fault is reported to `outbox status`. It omits causes that the status command can find in the
	// database by itself.
	fault presence.Fault
}

// State returns the worker's current state. It does not query the database.
func (m *Monitor) State() State {
	var listenerState listener.State
	if m.listener != nil {
		listenerState = m.listener.State()
	}
	newerSchema := schema.RefuseNewer(int(m.schemaVersion.Load()))
	s := newState(m.poller.Stats(), listenerState, m.Dispatcher.Stalled(), newerSchema)
	if warning := m.Clock.Warning(); warning != "" && !s.Degraded {
		s.degrade(warning)
		s.fault = presence.Fault{Kind: presence.Clock, Reason: warning}
	}
	// This sets no fault, because `outbox status` finds a stuck subscriber by itself.
	call, hangs := m.Overdue.Oldest()
	if hangs && s.Poller.SettleCause == nil && s.Poller.FetchCause == nil {
		s.degrade(fmt.Sprintf("a call of %s for event %d has outlived its timeout: it keeps its aggregate and its handler slot until it returns",
			call.Subscriber, call.EventID))
	}

	// Each check below overrides the reason set above it, because it may have found the root cause.
	if reason := m.obstacle.Load(); reason != nil {
		s.degrade(*reason)
	}
	if err := m.db.OwnerErr(); err != nil {
		s.degrade(errtext.Line(err))
		s.fault = presence.FaultOf(presence.NoSession, err)
	}
	if err := m.pools.Err(); err != nil {
		s.degrade(errtext.Line(err))
		s.fault = presence.FaultOf(presence.PoolFull, err)
	}
	if cause := m.incident.Load(); cause != nil {
		s.degrade(withCause(cause, s.Reason))
	}
	return s
}

func (s *State) degrade(reason string) {
	s.Degraded = true
	s.Reason = reason
}

// withCause joins the symptom that the worker noticed, if any, with the database incident that
// causes it.
func withCause(cause *incident.Incident, symptom string) string {
	if symptom == "" {
		return cause.Error()
	}
	symptom, _, _ = strings.Cut(symptom, ": ") // Drop the symptom's own guess at the cause.
	return symptom + ": " + cause.Error()
}

// newState combines the states of the poller, the listener and the dispatcher. If there are
// several faults, it reports the most serious one.
func newState(p poller.Stats, l listener.State, stalled []dispatch.Stalled, newerSchema error) State {
	s := State{Running: true, Poller: p, Listener: l, Degraded: l.Degraded, Reason: l.Reason}
	away := slices.IndexFunc(p.Receivers, func(r poller.Receiver) bool { return !r.AwaySince.IsZero() })
	switch {
	case p.SettleCause != nil:
		s.degrade("delivered events cannot be marked as published: " + words.SingleSpaced(p.SettleCause.Error()))
		s.fault = presence.FaultOf(presence.Marks, p.SettleCause)
		return s
	case p.FetchCause != nil:
		s.degrade("events cannot be fetched: " + words.SingleSpaced(p.FetchCause.Error()))
		s.fault = presence.FaultOf(presence.Fetches, p.FetchCause)
		return s
	case len(stalled) > 0:
		s.fault.Kind = presence.Stalled
		s.degrade(fmt.Sprintf("the receiver of %s has taken nothing since %s: events wait, and use up no attempt",
			stalled[0].Subscriber, stalled[0].Since.UTC().Format(time.RFC3339)))
	case away >= 0:
		r := p.Receivers[away]
		s.degrade(fmt.Sprintf("the receiver of %s is away since %s: events wait, and use up no attempt: %s",
			r.Subscriber, r.AwaySince.UTC().Format(time.RFC3339), words.SingleSpaced(r.Reason)))
	case l.Degraded:
		s.fault.Kind = presence.Polling
	case p.Unannounced:
		s.fault.Kind = presence.Unannounced
		s.degrade("events arrive that no notification announced: see `outbox migrate notify`")
	case p.Owner && p.GateLost && p.StopBy.IsZero(): // A stop closes that session.
		s.fault.Kind = presence.Polling
		s.degrade("the session of the gate is not connected: events are found by polling")
	case newerSchema != nil:
		s.degrade(newerSchema.Error())
	}
	if s.fault.Kind != "" {
		s.fault.Reason = s.Reason
	}
	return s
}
