package flow

const (
	// passesPerCall is how many events must pass the bypass for one more call at once.
	passesPerCall = 4
	// goodRun is how many events must pass the bypass for its next refusal to be forgiven.
	goodRun = 32
	// After a refusal that is not forgiven, the bypass stays closed for some paced successes. Their
	// number doubles each time, so a limit for all events sees few additional calls.
	firstClosure   = 16
	longestClosure = 1024
)

// bypass lets new events overtake the pace for as long as they pass.
//
// A tenant with a limit of its own and a backlog looks like a limit for all events: its refused
// events pass later. The pace then settles at the tenant's rate. Only an experiment shows that
// other events need no pace. So the newest events of aggregates that were never refused are sent
// without one. The first refusal marks where the backlog begins, and older events are left to the
// pace.
type bypass struct {
	refused map[[16]byte]struct{} // aggregates
	horizon int64                 // the highest id that was refused in the bypass; 0: none
	running map[Call]struct{}
	passes  int // since the latest refusal
	closure int // the paced successes of the latest closure
	closed  int // how many of them are still to come
}

// hasRoom reports whether a call may start.
func (b *bypass) hasRoom() bool { return b.closed == 0 && len(b.running) <= b.passes/passesPerCall }

// admits reports whether an event may take the bypass.
func (b *bypass) admits(e Event) bool {
	if e.Retry || e.ID <= b.horizon {
		return false
	}
	_, refused := b.refused[e.Aggregate]
	return !refused
}

func (b *bypass) start(call Call) {
	if b.running == nil {
		b.running = make(map[Call]struct{})
	}
	b.running[call] = struct{}{}
}

// end reports whether a call has taken the bypass.
func (b *bypass) end(call Call) (bypassed bool) {
	if len(b.running) == 0 {
		return false
	}
	_, bypassed = b.running[call]
	delete(b.running, call)
	return bypassed
}

// answered records an answer that is no refusal.
func (b *bypass) answered(bypassed bool) {
	if bypassed {
		b.passes++
	} else {
		b.closed = max(b.closed-1, 0)
	}
}

// noteRefusal records a refusal.
func (b *bypass) noteRefusal(e Event, bypassed bool) {
	if b.refused == nil || len(b.refused) >= remembered {
		b.refused = make(map[[16]byte]struct{})
	}
	b.refused[e.Aggregate] = struct{}{}
	if !bypassed || e.ID <= b.horizon {
		return
	}
	if b.horizon > 0 && b.passes < goodRun && b.closed == 0 {
		b.closure = min(max(2*b.closure, firstClosure), longestClosure)
		b.closed = b.closure
	}
	b.horizon = e.ID
	b.passes = 0
}
