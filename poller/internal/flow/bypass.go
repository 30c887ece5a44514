package flow

// bypass lets new events skip the adaptive rate limit for as long as the receiver accepts them.
//
// A backlog of one rate-limited tenant looks like a limit on all events, because its refused events
// succeed later. The whole subscriber then slows to that tenant's rate. Only an experiment can show
// that other events need no limit. So the newest events of aggregates that were never refused are
// sent without waiting. A refusal among them shows where the backlog ends, and older events remain
// subject to the rate limit.
type bypass struct {
	refused      map[[16]byte]struct{} // aggregates that the receiver has refused
	horizon      int64                 // highest refused id
	running      map[Call]struct{}     // bypassing calls in progress
	accepted     int                   // bypassing calls accepted since one was refused
	cooldown     int                   // length of the next cooldown
	cooldownLeft int                   // remainder of the current cooldown
}

const (
	// acceptedPerSlot is the number of accepted calls that raises the bypass's concurrency by one.
	acceptedPerSlot = 4
	// minCooldown and maxCooldown bound the cooldown, for which the bypass is suspended from its
	// second refusal on. The cooldown is measured in accepted rate-limited calls. It doubles each
	// time, so that a receiver with a limit on all events sees few extra calls.
	minCooldown = 16
	maxCooldown = 1024
)

// hasCapacity reports whether another bypassing call may start.
func (b *bypass) hasCapacity() bool {
	return b.cooldownLeft == 0 && len(b.running) <= b.accepted/acceptedPerSlot
}

// MayBypass reports whether e may start under the permit [Newest].
func (c *Control) MayBypass(e Event) bool {
	if e.Retry || e.ID <= c.bypass.horizon { // true for most of a backlog, and cheaper than the lookup
		return false
	}
	_, refused := c.bypass.refused[e.Aggregate]
	return !refused
}

func (b *bypass) start(call Call) {
	if b.running == nil {
		b.running = make(map[Call]struct{})
	}
	b.running[call] = struct{}{}
}

// end records that call has ended, and reports whether it had bypassed the rate limit.
func (b *bypass) end(call Call) (bypassed bool) {
	_, bypassed = b.running[call]
	delete(b.running, call)
	return bypassed
}

// recordAccepted records a response that did not ask for fewer calls.
func (b *bypass) recordAccepted(bypassed bool) {
	if bypassed {
		b.accepted++
	} else {
		b.cooldownLeft = max(b.cooldownLeft-1, 0)
	}
}

// recordRefusal excludes e's aggregate and all older events from the bypass.
func (b *bypass) recordRefusal(e Event, bypassed bool) {
	if b.refused == nil || len(b.refused) >= maxTracked {
		b.refused = make(map[[16]byte]struct{})
	}
	b.refused[e.Aggregate] = struct{}{}
	if bypassed && e.ID > b.horizon {
		b.cooldownLeft = b.cooldown
		b.cooldown = min(max(2*b.cooldown, minCooldown), maxCooldown)
		b.accepted = 0
	}
	b.horizon = max(b.horizon, e.ID)
}
