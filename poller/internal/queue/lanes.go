package queue

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/partition"
)

// Lanes holds what one subscriber has fetched and not yet settled, one FIFO per aggregate, and
// decides which event a free handler slot takes next. It knows no SQL.
//
// A lane's events are handled strictly in id order, one at a time. What it leaves out it remembers
// as a range of ids, more: from the lowest of its aggregate that was passed over. Everything there
// is in the database and nowhere else, and is reloaded once the queue has run empty. A lane moves
// through these states:
//
//	idle     nothing queued, nothing running, nothing passed over: the lane is forgotten
//	ready    events are queued and none is being handled
//	running  its head is being handled; the rest waits
//	held     its head failed, or was a retry, and what became of it is not yet committed: nothing
//	         starts, everything offered is passed over. Only after the commit can the loop tell
//	         whether the database still blocks what follows.
//
// The database also blocks what follows an owed event. So while a lane has owed events in flight,
// it takes nothing more, and reloads when they are settled.
//
// In flight are the events that are queued, being handled, or handled and not yet settled. The
// fetch loop applies settlements between its statements only, so no statement that began before a
// settlement committed can bring the event back as new.
//
// Exported methods take mu, and the others run under it.
type Lanes struct {
	limits    Limits
	toSettler func(Outcome)

	mu sync.Mutex
	flight
	mine        partition.Set // whose events are handled here
	byKey       map[Aggregate]*lane
	queued      int // events in the lanes' queues
	queuedBytes int
	fresh       readyList // lanes whose head never failed
	retries     readyList // lanes whose head is a retry
	running     int       // handler slots in use
	retrying    int       // of them, those that have a retry
	joined      int       // events in the batch of another event's handler
	unsettled   int       // see [Limits.Unsettled]
	turn        int       // picks that both lists wanted
	reloads     reloads
	blocked     blocked
	suspects    suspects
	flow        flow.Control
	recalls     []flow.Recall // whose events are in flight
	erasures    int64         // see NoteErasures
	paused      bool
	closed      bool
}

// Limits bounds what lanes holds and runs.
type Limits struct {
	Concurrency int     // handlers at once
	Batches     int     // handlers with new events at once, if each takes a batch; 0: one event each
	LaneCap     int     // events that each lane may queue, however little room is left
	Rows        int     // events in flight
	Bytes       int     // their size
	Rate        float64 // events a second; 0: any number
	Now         func() time.Time
	HoldBack    bool // a failed event holds back its aggregate (Ordering: PerAggregate)
	// Unsettled is how many outcomes that write a row may wait for the settler. No handler starts
	// beyond that, so that a stop can write them all in time. 0: any number.
	Unsettled int
}

// PerLane returns how many events each of some lanes may queue: together half of the room that is
// left, so that a busy aggregate is read far, and others still find room.
func (l Limits) PerLane(inFlight, lanes int) int {
	return max(l.LaneCap, (l.Rows-inFlight)/2/max(1, lanes))
}

type lane struct {
	left
	queue   []*Row // waiting, in id order
	current *Row   // being handled
	held    *Row   // handled, and holds the lane until the loop knows that its outcome is committed
	ready   bool   // on a ready list
	single  [1]*Row
	call    flow.Call // that has current
	probes  bool      // current is a probe
	joined  bool      // current is in the batch of another lane, and takes no slot
	owed    int       // its owed events in flight, if they block the rest
}

// New returns empty lanes. They call toSettler under their lock, with each outcome.
func New(l Limits, toSettler func(Outcome)) *Lanes {
	return &Lanes{
		limits: l, byKey: make(map[Aggregate]*lane), flight: flight{inFlight: make(map[int64]*Row)}, reloads: make(reloads),
		blocked: make(blocked), suspects: make(suspects), toSettler: toSettler, mine: partition.All, flow: flow.New(l.Rate),
	}
}

// Limits returns the limits that the lanes were made with.
func (ls *Lanes) Limits() Limits { return ls.limits }

// OfferPage takes the rows of a fetch, up to the first whose payload did not fit the page. It
// returns how many that were, and how many of them it had not known. Retries have a query of their
// own, and blocked events are reloaded when their blocker is settled.
func (ls *Lanes) OfferPage(rows []*Row) (taken, fresh int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for i, r := range rows {
		if r.State != Pending || ls.flies(r.ID) || ls.closed {
			continue
		}
		if r.skipped() {
			fresh++
			ls.skip(r)
			continue
		}
		if r.Blocked && ls.limits.HoldBack {
			ls.blocked.add(r.Aggregate, r.ID)
			continue
		}
		l := ls.lane(r.Aggregate)
		if from, was := ls.blocked.take(r.Aggregate); was {
			l.more.add(from, math.MaxInt64)
		}
		switch {
		case l.covers(r.ID):
			ls.passOver(l, r.ID)
		case r.Payload == nil:
			ls.arrange(l)
			return i, fresh
		default:
			fresh++
			ls.put(l, r)
		}
	}
	return len(rows), fresh
}

// covers reports whether the lane will reload an event, or the database will block it.
func (l *lane) covers(id int64) bool { return l.held != nil || l.owed > 0 || l.more.has(id) }

// Flying returns the events in flight.
func (ls *Lanes) Flying() []*Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.Collect(maps.Values(ls.inFlight))
}

// Oldest returns when the oldest event in flight occurred, or the zero time. Events that have
// failed for this subscriber alone do not count, nor do replays.
func (ls *Lanes) Oldest() (oldest time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.inFlight {
		at := r.OccurredAt.Time // zero if it is infinite
		if !r.Owed && !at.IsZero() && (oldest.IsZero() || at.Before(oldest)) {
			oldest = at
		}
	}
	return oldest
}

// Busy returns the ids of the aggregates that have events in flight for a handler.
func (ls *Lanes) Busy() (ids []uuid.UUID) {
	for _, r := range ls.Flying() {
		if !r.skipped() {
			ids = append(ids, r.Aggregate.ID)
		}
	}
	return ids
}

// Covers reports whether an event that could be handled now is known: in flight, or left to its
// lane.
func (ls *Lanes) Covers(key Aggregate, id int64) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.flies(id) {
		return true
	}
	l, there := ls.byKey[key]
	return there && l.covers(id)
}

// Room returns how many rows and bytes may be fetched. While a handler slot is idle and no lane is
// ready, what is queued behind other events must not stop fetching: the longest lanes give up their
// tails. Each lane in a batch counts as a busy slot, or a quick batch handler would have most
// events read twice.
func (ls *Lanes) Room() (rows, bytes int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.running+ls.joined < ls.limits.Concurrency && ls.fresh.empty() && ls.retries.empty() {
		for ls.queued > ls.limits.Rows/2 || ls.queuedBytes > ls.limits.Bytes/2 {
			ls.dropLongestTail()
		}
	}
	return ls.limits.Rows - len(ls.inFlight), ls.limits.Bytes - ls.bytes
}

// Spare returns how many more events the present lanes can queue before they pass some over, if
// the events spread evenly. It follows from [Limits.PerLane].
func (ls *Lanes) Spare() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n := max(1, len(ls.byKey))
	if ls.queued <= 2*n { // most events begin a lane
		return ls.limits.Rows
	}
	return ls.limits.Rows*n/(n+1) - ls.queued
}

// Hungry reports whether handler slots are about to have nothing to do.
func (ls *Lanes) Hungry() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.fresh.len()+ls.retries.len() < ls.limits.Concurrency
}

// Settled ends the flight of its own events whose outcome is committed. Only the fetch loop calls
// it, between statements.
func (ls *Lanes) Settled(settlements []Settlement) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for i := range settlements {
		if s := &settlements[i]; s.Row.in == ls {
			ls.settle(s)
		}
	}
}

// Discard drops everything that is not being handled or waiting to be settled: another worker may
// own it now.
func (ls *Lanes) Discard() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.discardOf(partition.All)
}

// Share sets whose events are handled here, and drops what is queued of others.
func (ls *Lanes) Share(mine partition.Set) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.closed {
		return
	}
	lost := ls.mine.Without(mine)
	ls.mine = mine
	ls.discardOf(lost)
}

func (ls *Lanes) discardOf(of partition.Set) {
	if of == 0 {
		return
	}
	for _, r := range ls.inFlight { // the next reader looks for due events from the start
		r.again = r.again && !of.Has(partition.Of(r.Aggregate.ID))
	}
	maps.DeleteFunc(ls.blocked, func(key Aggregate, _ int64) bool { return of.Has(partition.Of(key.ID)) })
	ls.fresh.remove(of)
	ls.retries.remove(of)
	for key, l := range ls.byKey {
		if !of.Has(l.partition) {
			continue
		}
		queue := l.queue
		ls.count(-1, queue...)
		l.queue = nil
		l.more = mark{}
		ls.reloads.set(&l.left, false)
		for _, r := range queue {
			ls.drop(r)
		}
		if l.current == nil && l.held == nil && l.owed == 0 {
			delete(ls.byKey, key)
		}
	}
}

// Close drops what is queued, and takes nothing any more.
func (ls *Lanes) Close() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.closed = true
	ls.mine = 0
	ls.discardOf(partition.All)
}

// Idle returns those of the partitions that have nothing in flight.
func (ls *Lanes) Idle(of partition.Set) partition.Set {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.flight.idle(of)
}

// Counts returns the number of events in flight and of running handlers.
func (ls *Lanes) Counts() (inFlight, running int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return len(ls.inFlight), ls.running + ls.joined
}

// count takes in that events have joined the queues (1), or left them (-1).
func (ls *Lanes) count(sign int, rows ...*Row) {
	ls.queued += sign * len(rows)
	for _, r := range rows {
		ls.queuedBytes += sign * r.size()
	}
}

func (ls *Lanes) lane(key Aggregate) *lane {
	l, there := ls.byKey[key]
	if !there {
		l = &lane{left: newLeft(key)}
		l.queue = l.single[:0] // most lanes never hold more
		ls.byKey[key] = l
	}
	return l
}

// put queues a row that is not in flight, or passes it over.
func (ls *Lanes) put(l *lane, r *Row) {
	most := ls.limits.PerLane(ls.queued-len(l.queue), 1)
	full := len(l.queue) >= most
	last := len(l.queue) == 0 || l.queue[len(l.queue)-1].ID < r.ID
	if l.held != nil || l.more.before(r.ID) || full && last {
		ls.passOver(l, r.ID)
		return
	}
	ls.insert(l, r)
	if full {
		ls.dropFrom(l, most)
		ls.arrange(l)
	}
}

// insert queues a row. A late commit goes before what was drawn after it.
func (ls *Lanes) insert(l *lane, r *Row) {
	at := len(l.queue)
	for at > 0 && l.queue[at-1].ID > r.ID {
		at--
	}
	l.queue = slices.Insert(l.queue, at, r)
	r.in = ls
	r.lane = l
	if r.Owed && ls.limits.HoldBack {
		l.owed++
	}
	ls.count(1, r)
	ls.begin(r)
	ls.arrange(l)
}

// upTo returns up to where events may have been passed over with one. Those that it held back leave
// no trace.
func (l Limits) upTo(id int64) int64 {
	if l.HoldBack {
		return math.MaxInt64
	}
	return id
}

// drop forgets a row that no handler has had. It shows by having no lane.
func (ls *Lanes) drop(r *Row) {
	ls.forget(r)
	r.lane = nil
}

func (ls *Lanes) forget(r *Row) {
	if !ls.flight.end(r) {
		return
	}
	if r.Owed && ls.limits.HoldBack {
		r.lane.owed--
	}
	if r.costly {
		ls.unsettled--
	}
}

// skip sends a row straight to the settler.
func (ls *Lanes) skip(r *Row) {
	r.in = ls
	ls.begin(r)
	ls.toSettler(Outcome{Row: r, Result: Delivered})
}

func (ls *Lanes) settle(s *Settlement) {
	r := s.Row
	ls.forget(r)
	if l := r.lane; l != nil && (l.held == r || r.Owed && ls.limits.HoldBack) {
		ls.release(l, s)
	}
	// If it was not applied, somebody else settled it, or an earlier try whose answer was lost did.
	// The database knows what it is now.
	if !s.Applied && !r.skipped() || r.again {
		ls.passOver(ls.lane(r.Aggregate), r.ID)
	}
}

// release lets a lane go on whose later events waited for a settlement.
func (ls *Lanes) release(l *lane, s *Settlement) {
	if l.held == s.Row {
		l.held = nil
	}
	switch {
	case s.Result.Kind != dispatch.Retry:
		l.more.addAfter(s.Row.ID, math.MaxInt64) // the events that it has blocked
	case !l.more.before(s.Row.ID):
		l.more = mark{} // from here on the database blocks what follows
		ls.blocked.add(l.key, s.Row.ID)
	}
	ls.arrange(l)
}

// arrange puts a lane where its state says: on a ready list, among the reloads, or out of memory.
func (ls *Lanes) arrange(l *lane) {
	if !ls.mine.Has(l.partition) {
		l.more = mark{} // whoever has the partition reads it from the start
	}
	free := l.current == nil && l.held == nil
	if free && len(l.queue) > 0 && !l.ready {
		l.ready = true
		ls.listFor(l.queue[0]).push(l)
	}
	ls.reloads.set(&l.left, l.more.there && l.held == nil && l.owed == 0 && (len(l.queue) == 0 || l.more.id < l.queue[0].ID))
	if free && len(l.queue) == 0 && !l.more.there && l.owed == 0 {
		delete(ls.byKey, l.key)
	}
}

// listFor returns the ready list of a lane with that head.
func (ls *Lanes) listFor(head *Row) *readyList {
	if head.State == Due {
		return &ls.retries
	}
	return &ls.fresh
}
