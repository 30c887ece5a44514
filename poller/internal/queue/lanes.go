package queue

import (
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/yield"
)

// Lanes holds one subscriber's events in one FIFO queue, or lane, per aggregate. It lets aggregates
// be handled concurrently, while the events of each are handled one at a time and in id order.
//
// When a lane cannot queue an event, it defers it: the event stays in the database, and the lane
// remembers only a range of ids. The lane reloads that range once its queue is empty.
//
// A lane is in one of these states:
//
//	idle     No event is queued, running or deferred. The lane is deleted.
//	ready    Events are queued, and none is being handled.
//	running  One event is being handled, and the others wait.
//	held     The last event failed or was a retry, and its outcome is not committed yet. No event
//	         starts, and new events are deferred. Only after the commit can the fetch loop know
//	         whether the aggregate is still blocked.
//
// An owed event (a retry or replay, with a row in events.outbox_owed) also blocks its successors.
// So a lane defers new events while it has owed events in flight, and reloads when the outcomes of
// the owed events are committed. [Lanes.AwaitInFlight] makes a lane wait in the same way.
//
// An event is in flight from the time it is queued until it is settled, that is, until its outcome
// is committed. The fetch loop applies settlements only between two statements.
// So a statement whose snapshot predates a settlement cannot bring the event back as new.
//
// Lanes is safe for concurrent use. Exported methods lock mu. Unexported methods require mu to be
// held, unless their comment says otherwise.
type Lanes struct {
	limits      Limits
	toSettler   func(Outcome)
	sharedSkips sharedSkips // used only by the fetch loop
	hasQueued   atomic.Bool // queued > 0, so that a [Set] can pass over idle subscribers without mu

	mu sync.Mutex
	inFlightSet
	partitions  partition.Set // partitions whose events this worker handles
	byKey       map[Aggregate]*lane
	queued      int // total length of the lanes' queues
	queuedBytes int
	fresh       readyList // ready lanes whose head is a new event
	replays     readyList // ready lanes whose head is replayed or resent
	retries     readyList // ready lanes whose head is a retry

	running   int // handler slots in use
	suspended int // calls that keep others from starting: see [Lanes.Suspend]
	retrying  int // handler slots in use by retries
	joined    int // running lanes that share another lane's batch and slot
	unsettled int // outcomes that count against [Limits.Unsettled]
	turn      int // number of picks for which retries competed with other events

	account account
	window  int             // the slots that package yield allows, or 0 if its window is closed
	ended   yield.Durations // of the calls that have ended since [Lanes.TakeCalls]
	failed  int             // how many of those have failed

	replaysNext bool // whether the next pick prefers a replay to a new event

	reloads  reloadSet
	blocked  blockedSet
	suspects suspects
	flow     flow.Control
	recalls  []flow.Recall // requests to retry early, withheld until their events are settled
	erasures int64         // last count passed to [Lanes.NoteErasures]
	paused   bool
	closed   bool
}

// Limits bounds the memory and the concurrency of one subscriber.
type Limits struct {
	// Concurrency is the number of handler slots. Each slot runs one handler call at a time.
	Concurrency int
	// Batches limits the concurrent calls other than retries, if the handler takes batches. It
	// is 0 if the handler takes single events.
	Batches int
	// LaneCap is the number of events that a lane may always queue, however full the memory is.
	LaneCap int
	// Rows is the maximum number of events in flight. [Lanes.Capacity] has one exception.
	Rows int
	// Bytes is the maximum total size of the events in flight.
	Bytes int
	// Rate is the rate limit in events per second. Zero means no limit.
	Rate float64
	// Now returns the current time.
	Now func() time.Time
	// BlockOnFailure makes a failed event block the later events of its aggregate (head-of-line
	// blocking). It is set for the ordering PerAggregate.
	BlockOnFailure bool
	// Unsettled applies backpressure from the settler, which commits outcomes. No handler starts
	// while this many failures and retries (see [Outcome.HoldsLane]) are unsettled, so that a
	// shutdown can write them all in time. Zero means no limit.
	Unsettled int
	// Budget further limits the memory, together with other subscribers. It may be nil.
	Budget *Budget
	// OpenWindow is set if the subscriber yields to the service's pool. It is called with the lock
	// held, before a second call starts, and returns the first limit: see package yield.
	OpenWindow func() int
}

// PerLane returns the queue limit for each of the given number of lanes. Together they get half of
// the remaining capacity. So a busy aggregate is read in large pieces without crowding out others.
func (l Limits) PerLane(inFlight, lanes int) int {
	return max(l.LaneCap, (l.Rows-inFlight)/2/max(1, lanes))
}

// lane is the FIFO queue of one aggregate. See [Lanes] for its states.
type lane struct {
	reloadState
	queue   []*Row    // waiting events, in id order
	current *Row      // event that is being handled, or nil
	held    *Row      // handled event whose settlement the lane waits for, or nil
	ready   bool      // whether the lane is on a ready list
	inline  [1]*Row   // initial backing array of queue, which saves an allocation
	call    flow.Call // handler call that delivers current
	isProbe bool      // whether that call is a probe of flow control
	joined  bool      // whether current shares another lane's batch and slot
	awaited int       // events in flight that the lane's new events wait for
	began   time.Time // when current got its slot; set only if the subscriber yields
	place   int       // the slots in use just after that
}

// New returns empty lanes. toSettler receives each outcome, and is called with the lock held.
func New(limits Limits, toSettler func(Outcome)) *Lanes {
	return &Lanes{
		limits:      limits,
		toSettler:   toSettler,
		inFlightSet: inFlightSet{inFlight: make(map[int64]*Row)},
		partitions:  partition.All,
		byKey:       make(map[Aggregate]*lane),
		reloads:     newReloadSet(),
		blocked:     newBlockedSet(limits.Budget),
		suspects:    make(suspects),
		flow:        flow.New(limits.Rate),
	}
}

// Limits returns the limits that were passed to [New].
func (ls *Lanes) Limits() Limits { return ls.limits }

// OfferPage queues the wanted rows of a fetch. It stops at the first row whose payload is needed
// but did not fit into the page. It returns how many rows it consumed, and how many were new.
//
// Retries are ignored, because a separate query finds them. Blocked events are reloaded when the
// event that blocks them is settled.
func (ls *Lanes) OfferPage(rows []*Row) (taken, fresh int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for i, r := range rows {
		if r.State != Pending || ls.isInFlight(r.ID) || ls.closed {
			continue
		}
		if r.Blocked && ls.limits.BlockOnFailure {
			remembered := ls.blocked.add(r.Aggregate, r.ID)
			if remembered {
				ls.blocked.awaiting.push(r.Aggregate)
			}
			continue
		}

		l := ls.laneFor(r.Aggregate)
		ls.reloads.setLive(&l.reloadState, true)
		from, wasBlocked := ls.blocked.take(r.Aggregate)
		if wasBlocked {
			l.deferred.add(from, math.MaxInt64)
		}
		switch {
		case l.covers(r.ID):
			ls.deferEvent(l, r.ID)
		case r.Payload == nil:
			ls.reconcile(l)
			return i, fresh
		default:
			fresh++
			ls.queueOrDefer(l, r)
		}
	}
	return len(rows), fresh
}

// covers reports whether the event is already accounted for: it is either blocked, or within the
// range that the lane will reload.
func (l *lane) covers(id int64) bool {
	return l.held != nil || l.awaited > 0 || l.deferred.contains(id)
}

// InFlight returns the events that are fetched but not yet settled.
func (ls *Lanes) InFlight() []*Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.Collect(maps.Values(ls.inFlight))
}

// Oldest returns the earliest occurred_at among the events in flight, or the zero time. It ignores
// owed events, which are this subscriber's own retries and replays.
func (ls *Lanes) Oldest() (oldest time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.inFlight {
		at := r.OccurredAt.Time // zero for an infinite timestamp
		if !r.Owed && !at.IsZero() && (oldest.IsZero() || at.Before(oldest)) {
			oldest = at
		}
	}
	return oldest
}

// BusyAggregates returns the aggregate id of each event in flight, except for events that are
// skipped because the subscriber does not want them.
func (ls *Lanes) BusyAggregates() map[uuid.UUID]bool {
	ids := make(map[uuid.UUID]bool)
	for _, r := range ls.InFlight() {
		if !r.skipped() {
			ids[r.Aggregate.ID] = true
		}
	}
	return ids
}

// Covers reports whether the lanes already account for a deliverable event: it is in flight, or its
// lane will reload it.
func (ls *Lanes) Covers(key Aggregate, id int64) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.isInFlight(id) {
		return true
	}
	l, ok := ls.byKey[key]
	return ok && l.covers(id)
}

// Capacity returns how many more rows and bytes may be fetched. This is the backpressure on the
// fetch loop.
//
// Replays and retries count for at most three quarters of [Limits.Rows]. They refill every row that
// becomes free, so a large replay would otherwise keep new events from being fetched until its end.
//
// If a slot is free and no lane is ready, a few long queues must not prevent the fetch of other
// aggregates. The longest lanes then defer their tails to free memory. Each lane in a batch counts
// as a busy slot here. Otherwise a fast batch handler would cause most events to be read twice.
func (ls *Lanes) Capacity() (rows, bytes int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	rows, bytes = ls.capacity()
	fitsBudget := ls.makeRoom()
	if !fitsBudget {
		return rows, 0
	}
	return rows, bytes
}

// capacity is [Lanes.Capacity] without the [Budget].
func (ls *Lanes) capacity() (rows, bytes int) {
	if ls.starving() {
		for ls.queued > ls.limits.Rows/2 || ls.queuedBytes > ls.limits.Bytes/2 {
			ls.deferLongestTail()
		}
	}
	rows, bytes = ls.unused()
	uncounted := max(0, ls.redeliveredRows-ls.limits.Rows*3/4)
	return rows + uncounted, bytes
}

// starving reports whether a slot is free, but no lane is ready.
func (ls *Lanes) starving() bool {
	return ls.running+ls.joined < ls.limits.Concurrency && ls.readyCount() == 0
}

// ReloadCapacity returns how many more rows and bytes may be reloaded. Replays and retries leave a
// sixteenth of [Limits.Bytes] to new events, which may not exceed that limit. A reload takes half
// of the room in the [Budget], so that [Lanes.Capacity] does not have to defer its events again.
func (ls *Lanes) ReloadCapacity() (rows, bytes int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	rows, bytes = ls.unused()
	if ls.limits.Budget != nil {
		bytes = min(bytes, (ls.room(0)+1)/2)
		ls.account.full = ls.account.full || bytes <= 0
	}
	reserved := ls.limits.Bytes / 16
	return rows + ls.urgentRows(), min(bytes, ls.limits.Bytes-reserved-ls.redeliveredBytes)
}

// unused returns what the events in flight leave of the memory limits.
func (ls *Lanes) unused() (rows, bytes int) {
	rows = ls.limits.Rows - len(ls.inFlight) - ls.sharedSkips.rows
	bytes = ls.limits.Bytes - ls.bytes - ls.sharedSkips.bytes
	return rows, bytes
}

// LaneCapacity estimates how many more events the existing lanes can queue before they start to
// defer. It assumes that events spread evenly over the lanes, and is derived from [Limits.PerLane].
func (ls *Lanes) LaneCapacity() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n := max(1, len(ls.byKey))
	if ls.queued <= 2*n { // queues are short, so most events open a new lane
		return ls.limits.Rows
	}
	return ls.limits.Rows*n/(n+1) - ls.queued
}

// NeedsWork reports whether the handlers are about to run out of work.
func (ls *Lanes) NeedsWork() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.readyCount() < ls.limits.Concurrency
}

// ApplySettlements removes events from memory after their outcomes were committed. It ignores the
// settlements of other subscribers. Only the fetch loop may call it, and only between two
// statements.
func (ls *Lanes) ApplySettlements(settlements []Settlement) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for i := range settlements {
		if s := &settlements[i]; s.Row.lanes == ls {
			ls.settle(s)
		}
	}
}

// Discard drops all queued and deferred events, because another worker may own them now. Events
// that are being handled or wait to be settled stay in flight.
func (ls *Lanes) Discard() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.discardPartitions(partition.All)
}

// AwaitInFlight makes each lane defer its new events until those in flight are settled, and then
// reload. Call it on a new session, after [Lanes.Discard]. The database may have lost the
// transactions that have handled those events, and no later event may take effect before they do.
func (ls *Lanes) AwaitInFlight() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.inFlight {
		if r.skipped() {
			continue
		}
		r.carriedOver = true
		if !r.awaited {
			r.awaited = true
			r.lane = ls.laneFor(r.Aggregate) // The former lane is deleted if it became idle.
			r.lane.awaited++
		}
		r.lane.carriedOver = true // The event may be requeued and deferred, and never be settled.
	}
}

// SetPartitions sets the partitions that this worker handles, and drops the queued events of the
// partitions that it has lost.
func (ls *Lanes) SetPartitions(partitions partition.Set) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.closed {
		return
	}
	lost := ls.partitions.Without(partitions)
	ls.partitions = partitions
	ls.discardPartitions(lost)
}

// discardPartitions drops the queued and deferred events of the given partitions.
func (ls *Lanes) discardPartitions(partitions partition.Set) {
	if partitions == 0 { // saves a pass over all events and lanes
		return
	}
	// No reload is needed: the partition's next holder scans for due events from the start.
	for _, r := range ls.inFlight {
		if r.reloadAfterSettle && partitions.Has(partition.Of(r.Aggregate.ID)) {
			r.reloadAfterSettle = false
		}
	}
	for key := range ls.blocked.from {
		if partitions.Has(partition.Of(key.ID)) {
			ls.blocked.take(key)
		}
	}
	ls.unlistPartitions(partitions)

	for key, l := range ls.byKey {
		if !partitions.Has(l.partition) {
			continue
		}
		queue := l.queue
		ls.countQueued(-1, queue...)
		l.queue = nil
		l.deferred = idRange{}
		ls.reloads.set(&l.reloadState, false)
		for _, r := range queue {
			ls.drop(r)
		}
		if l.current == nil && l.held == nil && l.awaited == 0 {
			delete(ls.byKey, key)
		}
	}
}

// Close drops the queued events. Rows that arrive afterwards are ignored.
func (ls *Lanes) Close() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.closed = true
	ls.partitions = 0
	ls.discardPartitions(partition.All)
}

// Idle returns the subset of partitions that have no event in flight.
func (ls *Lanes) Idle(partitions partition.Set) partition.Set {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.inFlightSet.idle(partitions)
}

// Counts returns the number of events in flight, and the number of lanes that are being handled.
func (ls *Lanes) Counts() (inFlight, running int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return len(ls.inFlight), ls.running + ls.joined
}

// countQueued updates the totals after rows were queued (sign 1) or dequeued (sign -1).
func (ls *Lanes) countQueued(sign int, rows ...*Row) {
	ls.queued += sign * len(rows)
	ls.hasQueued.Store(ls.queued > 0)
	for _, r := range rows {
		ls.queuedBytes += sign * r.size()
	}
}

// laneFor returns the aggregate's lane, and creates it if necessary.
func (ls *Lanes) laneFor(key Aggregate) *lane {
	l, ok := ls.byKey[key]
	if !ok {
		l = &lane{reloadState: newReloadState(key)}
		l.queue = l.inline[:0] // most lanes never queue more than one event
		ls.byKey[key] = l
	}
	return l
}

// queueOrDefer queues a row that is not in flight yet. It defers the row instead if the lane is
// held or has deferred an earlier event. A full lane keeps the lowest ids and defers the rest.
func (ls *Lanes) queueOrDefer(l *lane, r *Row) {
	limit := ls.limits.PerLane(ls.queued-len(l.queue), 1)
	full := len(l.queue) >= limit
	sortsLast := len(l.queue) == 0 || l.queue[len(l.queue)-1].ID < r.ID
	if l.held != nil || l.deferred.startsAtOrBefore(r.ID) || (full && sortsLast) {
		ls.deferEvent(l, r.ID)
		return
	}
	ls.insert(l, r)
	if full {
		ls.deferTail(l, limit)
		ls.reconcile(l)
	}
}

// insert queues a row in id order. An event that committed late goes before those with higher ids.
func (ls *Lanes) insert(l *lane, r *Row) {
	at := len(l.queue)
	for at > 0 && l.queue[at-1].ID > r.ID {
		at--
	}
	l.queue = slices.Insert(l.queue, at, r)
	r.lanes = ls
	r.lane = l
	r.awaited = r.Owed && ls.limits.BlockOnFailure
	if r.awaited {
		l.awaited++
	}
	ls.countQueued(1, r)
	ls.addInFlight(r)
	ls.charge(r, 1)
	ls.account.credit = max(0, ls.account.credit-r.size())
	ls.reconcile(l)
}

// deferredUpTo returns the end of the range to reload when the event id is deferred. With
// head-of-line blocking the range is unbounded, because the ids that the event has blocked are
// unknown.
func (l Limits) deferredUpTo(id int64) int64 {
	if l.BlockOnFailure {
		return math.MaxInt64
	}
	return id
}

// drop removes a row from memory without an outcome, and detaches it from its lane.
func (ls *Lanes) drop(r *Row) {
	ls.forget(r)
	r.lane = nil // the lane may be deleted, so a stale row must not reach it
}

// forget removes a row from the in-flight set and from the counters that include it.
func (ls *Lanes) forget(r *Row) {
	wasInFlight := ls.removeInFlight(r)
	if !wasInFlight {
		return
	}
	ls.charge(r, -1)
	if r.lane != nil && r.lane.inline[0] == r { // A queue that has outgrown it leaves a copy there.
		r.lane.inline[0] = nil
	}
	if r.settling {
		ls.account.settling -= r.size()
	}
	if r.awaited {
		r.lane.awaited--
	}
	if r.countsAsUnsettled {
		ls.unsettled--
	}
}

// settle applies one committed outcome.
func (ls *Lanes) settle(s *Settlement) {
	r := s.Row
	ls.forget(r)
	if l := r.lane; l != nil && (l.held == r || (r.Owed && ls.limits.BlockOnFailure)) {
		ls.release(l, s)
	} else if r.awaited {
		ls.reconcile(l)
	}
	// A write has no effect if another worker settled the event, or if an earlier write succeeded
	// but its response was lost. Only the database knows the event's state then, so reload it.
	stateUnknown := !s.Applied && !r.skipped()
	if stateUnknown || r.reloadAfterSettle || r.carriedOver {
		l := ls.laneFor(r.Aggregate)
		l.carriedOver = l.carriedOver || r.carriedOver
		ls.deferEvent(l, r.ID)
	}
}

// release resumes a lane that was waiting for the settlement s.
func (ls *Lanes) release(l *lane, s *Settlement) {
	if l.held == s.Row {
		l.held = nil
	}
	switch {
	case s.Result.Kind != dispatch.Retry:
		// The event is finished. Reload the events that it was blocking.
		l.deferred.addAfter(s.Row.ID, math.MaxInt64)
	case !ls.partitions.Has(l.partition):
		// The partition's next holder reads it from the start, also if that is this worker.
	case !l.deferred.startsAtOrBefore(s.Row.ID):
		// The committed retry blocks all deferred events, so a reload would be useless.
		l.deferred = idRange{}
		ls.blocked.add(l.key, s.Row.ID)
	}
	ls.reconcile(l)
}

// reconcile must be called after a lane has changed. Depending on the new state, it puts the lane
// on a ready list, requests or cancels a reload, or deletes the lane.
func (ls *Lanes) reconcile(l *lane) {
	if !ls.partitions.Has(l.partition) {
		l.deferred = idRange{} // the partition's next holder reads it from the start
	}

	free := l.current == nil && l.held == nil
	if free && len(l.queue) > 0 && !l.ready {
		l.ready = true
		ls.list(l)
	}

	nextIsDeferred := l.deferred.nonEmpty && (len(l.queue) == 0 || l.deferred.first < l.queue[0].ID)
	ls.reloads.set(&l.reloadState, nextIsDeferred && l.held == nil && l.awaited == 0)

	if free && len(l.queue) == 0 && !l.deferred.nonEmpty && l.awaited == 0 {
		delete(ls.byKey, l.key)
	}
}
