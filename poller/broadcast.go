package poller

import (
	"slices"
	"sync"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// broadcast gives events to several subscribers. Each of them has lanes of its own and goes at its
// own pace.
//
// An event goes to the settler when nobody is at it any more. So that none has to wait for another,
// broadcast also lets a subscriber go: the event is marked as published without it, and
// events.outbox_owed says that it lacks the event and what follows. The subscriber keeps what its
// lanes have, and reads the rest by itself. It gets new events with the others again once it has
// caught up.
//
// For each subscriber, a part of an event is
//
//	open     in the lanes of the subscriber, and the event waits for it
//	done     handled: delivered, failed or dead
//	let go   still in the lanes of the subscriber, but the event waits no longer
//	missed   not in its lanes: the subscriber is behind in the aggregate
//
// Events of an aggregate go to the settler in their order. If a crash repeats some of them, a
// subscriber then gets all that follow as well, and ends with the last one.
type broadcast struct {
	limits      limits
	subscribers []*subscriber
	audience    func(eventType string) []int // indexes into subscribers
	report      func(*row)                   // is told of an event without subscribers
	toSettler   func(outcome)

	mu sync.Mutex
	flight
	mine    partitions // whose events are handled here
	byKey   map[aggregate]*strand
	reloads reloads
	looked  time.Time
	orphans []*row // without subscribers, and not reported; only the fetch loop uses them
}

// strand is what is in memory of an aggregate.
type strand struct {
	left
	rows   []*row    // in id order, from the first that somebody is at
	given  []*row    // to the settler, and not yet settled
	missed []int     // by subscriber: events in flight that it will read by itself
	late   []outcome // of subscribers that were let go: they wait until the database has the event as published

	waits int   // looks that found somebody waiting for a slower subscriber
	first int64 // the first event when it was last looked at, and how many looks have found it
	still int
}

type partState int8

const (
	open partState = iota
	done
	letGo
	missed
)

// part is what one subscriber makes of an event.
type part struct {
	subscriber *subscriber
	state      partState
	row        *row              // in the subscriber's lanes
	result     *dispatch.Outcome // of a done part that is not delivered
	receipt    bool              // its handler has left one: see [dispatch.Outcome]
	counted    bool              // in strand.missed
}

func newBroadcast(l limits, names []string, types [][]string, audience func(string) []int) *broadcast {
	b := &broadcast{
		limits: l, audience: audience, mine: allPartitions,
		byKey: make(map[aggregate]*strand), flight: flight{inFlight: make(map[int64]*row)}, reloads: make(reloads),
	}
	own := l
	own.shared = true
	for i, name := range names {
		b.subscribers = append(b.subscribers, &subscriber{name: name, index: i, types: types[i], lanes: newLanes(own)})
	}
	return b
}

// wants reports whether an event can be taken as it was read. One that is in retry for all of them,
// from a time with one subscriber, becomes a retry of each. A dead letter stays where it is.
func (b *broadcast) wants(r *row) bool { return r.state != dead && r.state != others }

// offer takes a row, and gives it to its subscribers. One that is already in flight, or that its
// strand cannot hold, is passed over.
func (b *broadcast) offer(r *row) {
	defer b.reportUnclaimed()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.flies(r.id) {
		b.put(b.strand(r.aggregate), r)
	}
}

// reportUnclaimed reports events without subscribers. It holds no lock: what it calls is the
// user's.
func (b *broadcast) reportUnclaimed() {
	for _, r := range b.orphans {
		b.report(r)
	}
	b.orphans = nil
}

// pass remembers that an event was left in the database, so that its strand reloads it.
func (b *broadcast) pass(key aggregate, id int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.flies(id) {
		b.passOver(b.strand(key), id)
	}
}

// covers reports whether an event that could be handled now is known: in flight, or left to its
// strand.
func (b *broadcast) covers(key aggregate, id int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.flies(id) {
		return true
	}
	s, there := b.byKey[key]
	return there && s.more.has(id)
}

// room returns how many rows and bytes may be fetched.
func (b *broadcast) room() (rows, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.limits.rows - len(b.inFlight), b.limits.bytes - b.bytes
}

// hungry reports whether a subscriber is about to have nothing to do.
func (b *broadcast) hungry() bool {
	return slices.ContainsFunc(b.subscribers, func(s *subscriber) bool { return s.lanes.hungry() })
}

// next hands out an event for one of the subscribers, or nil.
func (b *broadcast) next() *row {
	for _, s := range b.subscribers {
		if r := s.lanes.next(); r != nil {
			return r
		}
	}
	return nil
}

// startable returns how many handlers could be started now.
func (b *broadcast) startable() (n int) {
	for _, s := range b.subscribers {
		n += s.lanes.startable()
	}
	return n
}

// end takes back a row that a subscriber has handled. It returns whether the fetch loop has
// something new to do.
func (b *broadcast) end(o outcome) (reload bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r, kind := o.row, o.result.Kind
	spared, goneAway := r.of.lanes.spare(o)
	if goneAway {
		b.letSubscriberGo(r.of)
	}
	leaving := !b.mine.has(partitionOf(r.aggregate.ID)) // the subscriber has dropped what follows in its lane
	if spared && !leaving {
		return false
	}
	s := b.strand(r.aggregate)
	if spared {
		b.missDropped(s)
		b.release(s)
		b.arrange(s)
		return false
	}
	switch {
	case r.alone && kind != dispatch.Untouched:
		b.alone(s, o)
	case r.alone:
	case kind == dispatch.Untouched:
		b.miss(s, r.part())
	default:
		b.finish(r.part(), o.result)
	}
	reload = r.of.lanes.done(r, kind == dispatch.Retry)
	if kind == dispatch.Untouched {
		r.of.lanes.abandon(r)
	}
	if kind == dispatch.Retry || r.state == due || leaving {
		b.missDropped(s)
	}
	b.release(s)
	return reload || s.reload
}

// endEarly takes the outcome of an event whose handler is at work on later ones of the lane.
func (b *broadcast) endEarly(o outcome) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o.row.of.lanes.spare(o)
	s := b.strand(o.row.aggregate)
	if o.row.alone {
		b.alone(s, o)
	} else {
		b.finish(o.row.part(), o.result)
	}
	b.release(s)
}

// settled ends the flight of events whose outcome is committed. Only the fetch loop calls it,
// between statements.
func (b *broadcast) settled(settlements []settlement) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range settlements {
		if s := &settlements[i]; s.row.of != nil {
			s.row.of.lanes.settled(settlements[i : i+1])
		} else {
			b.settledForAll(s)
		}
	}
}

func (b *broadcast) settledForAll(settled *settlement) {
	b.flight.end(settled.row)
	s := b.strand(settled.row.aggregate)
	s.given = slices.DeleteFunc(s.given, func(r *row) bool { return r == settled.row })
	late := s.late
	s.late = nil
	for _, o := range late {
		b.alone(s, o)
	}
	b.release(s)
	for i := range settled.row.parts {
		p := &settled.row.parts[i]
		switch {
		case p.counted:
			s.missed[p.subscriber.index]--
			p.subscriber.lanes.missed(s.key)
		case p.state == done && p.row != nil && p.result == nil:
			p.subscriber.lanes.settled([]settlement{{outcome: outcome{row: p.row, result: delivered}, applied: true}})
		}
	}
	if !settled.applied {
		b.passOver(s, settled.row.id)
	}
	b.arrange(s)
}

// waitingReloads returns how many strands want to be reloaded.
func (b *broadcast) waitingReloads() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.reloads)
}

// reloadable returns up to n strands that have room for events that they left in the database.
func (b *broadcast) reloadable(n int) []reload {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reloads.take(n)
}

// reloaded takes in the rows of one reload, in id order, of at most limit.
func (b *broadcast) reloaded(req reload, rows []*row, limit int, _ bool) {
	defer b.reportUnclaimed()
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.strand(req.key)
	defer b.arrange(s)
	for _, r := range rows {
		switch {
		case r.state == further || r.state == pending && r.payload == nil:
			b.passOverAfter(s, r.id-1, req.to)
			return
		case r.state != dead && !b.flies(r.id):
			b.put(s, r)
		}
	}
	if len(rows) == limit {
		b.passOverAfter(s, rows[len(rows)-1].id, req.to)
	}
}

// discard drops everything that no handler has had: another worker may own it now.
func (b *broadcast) discard() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.subscribers {
		s.lanes.discard()
	}
	b.discardOf(allPartitions)
}

// share sets whose events are handled here, and drops what nobody has had of others.
func (b *broadcast) share(mine partitions) {
	b.mu.Lock()
	defer b.mu.Unlock()
	lost := b.mine.without(mine)
	b.mine = mine
	for _, s := range b.subscribers {
		s.lanes.share(mine)
	}
	b.discardOf(lost)
}

// idle returns those of the partitions that have nothing in flight.
func (b *broadcast) idle(of partitions) partitions {
	b.mu.Lock()
	defer b.mu.Unlock()
	of = b.flight.idle(of)
	for _, s := range b.subscribers {
		of = s.lanes.idle(of)
	}
	return of
}

func (b *broadcast) discardOf(of partitions) {
	for _, s := range b.byKey {
		if !of.has(s.partition) {
			continue
		}
		s.more = mark{}
		b.reloads.set(&s.left, false)
		s.rows = slices.DeleteFunc(s.rows, func(r *row) bool {
			if r.begun() {
				return false
			}
			b.dropped(s, r)
			return true
		})
		b.missDropped(s)
		b.release(s)
	}
}

// close drops what is queued, and lets nothing start any more.
func (b *broadcast) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.subscribers {
		s.lanes.close()
	}
	b.discardOf(allPartitions)
}

// counts returns the number of events in flight and of running handlers.
func (b *broadcast) counts() (inFlight, running int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	inFlight = len(b.inFlight)
	for _, s := range b.subscribers {
		own, active := s.lanes.counts()
		inFlight, running = max(inFlight, own), running+active
	}
	return inFlight, running
}

const (
	// lookEvery is how often the fetch loop calls lookAround while there is something in memory.
	lookEvery = 5 * time.Millisecond
	// slowPatience is how many looks in a row may find somebody waiting for a slower subscriber.
	// With fewer, two that are equally fast would part for nothing.
	slowPatience = 10
	// publishPatience is how many looks in a row may find an event that waits for a slower
	// subscriber alone. A crash repeats it for the others.
	publishPatience = 200
)

// paused has the others go on without a subscriber that is paused.
func (b *broadcast) paused(s *subscriber) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.letSubscriberGo(s)
}

// lookAround lets slow subscribers go where others wait for them. It returns when to call it again;
// zero: nothing is in memory.
func (b *broadcast) lookAround(now time.Time) (next time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if next = b.looked.Add(lookEvery); len(b.byKey) == 0 || now.Before(next) {
		if len(b.byKey) == 0 {
			next = time.Time{}
		}
		return next
	}
	b.looked = now
	b.look()
	return now.Add(lookEvery)
}

func (b *broadcast) look() {
	crowded := len(b.inFlight) > b.limits.rows*3/4 || b.bytes > b.limits.bytes*3/4
	for _, s := range b.byKey {
		ahead := len(s.rows) - 1 // the last event that somebody is through with
		for ahead >= 0 && !s.rows[ahead].reached() {
			ahead--
		}
		if ahead < 0 {
			continue
		}
		if s.first != s.rows[0].id {
			s.first, s.still = s.rows[0].id, 0
		}
		s.still++
		if crowded || s.more.there && !s.reload && ahead == len(s.rows)-1 {
			s.waits++
		} else {
			s.waits = 0
		}
		if s.waits >= slowPatience || s.still >= publishPatience {
			s.waits, s.still = 0, 0
			b.letSlowGo(s, ahead)
		}
	}
}

// letSlowGo has the others go on without the subscribers that are still at one of the first events.
// What follows in their lanes they handle by themselves too: the database has to hear of it in
// order.
func (b *broadcast) letSlowGo(s *strand, ahead int) {
	slow := make([]bool, len(b.subscribers))
	for i, r := range s.rows {
		for j := range r.parts {
			p := &r.parts[j]
			if p.state != open {
				continue
			}
			if index := p.subscriber.index; i <= ahead || slow[index] {
				slow[index] = true
				b.letPartGo(r, p)
			}
		}
	}
	b.release(s)
}

// letSubscriberGo has the others go on without a subscriber: it is paused, or its receiver is away.
func (b *broadcast) letSubscriberGo(of *subscriber) {
	for _, s := range b.byKey {
		for _, r := range s.rows {
			for i := range r.parts {
				if p := &r.parts[i]; p.subscriber == of && p.state == open && p.row.lane != nil {
					b.letPartGo(r, p)
				}
			}
		}
		b.release(s)
	}
}

func (b *broadcast) letPartGo(r *row, p *part) {
	p.state = letGo
	r.open--
	p.subscriber.lanes.letGo(p.row)
}

// The rest runs under mu.

func (b *broadcast) strand(key aggregate) *strand {
	s, there := b.byKey[key]
	if !there {
		s = &strand{left: newLeft(key), missed: make([]int, len(b.subscribers))}
		b.byKey[key] = s
	}
	return s
}

// put gives a row that is not in flight to its subscribers, or passes it over.
func (b *broadcast) put(s *strand, r *row) {
	at := len(s.rows)
	for at > 0 && s.rows[at-1].id > r.id {
		at-- // a late commit goes before what was drawn after it
	}
	if s.more.before(r.id) || at == len(s.rows) && at >= b.limits.perLane(len(b.inFlight)-at, 1) {
		b.passOver(s, r.id)
		return
	}
	s.rows = slices.Insert(s.rows, at, r)
	b.begin(r)
	r.decoded = &decoded{}
	audience := b.audience(r.eventType)
	r.parts = make([]part, len(audience))
	for i, index := range audience {
		r.parts[i].subscriber = b.subscribers[index]
		b.give(s, r, &r.parts[i])
	}
	if len(audience) == 0 {
		r.parts = unclaimed(r)
		b.orphans = append(b.orphans, r)
	}
	b.release(s)
}

// give puts an event into the lanes of a subscriber, unless that one is behind in the aggregate.
func (b *broadcast) give(s *strand, r *row, p *part) {
	p.row = &row{
		id: r.id, aggregate: r.aggregate, eventType: r.eventType, payload: r.payload, occurredAt: r.occurredAt,
		decoded: r.decoded, whole: r, of: p.subscriber,
	}
	r.open++
	if r.state != pending || b.limits.holdBack && s.missed[p.subscriber.index] > 0 {
		b.miss(s, p)
		return
	}
	accepted, alone := p.subscriber.lanes.accept(p.row, slices.Contains(r.behind, p.subscriber.name))
	switch {
	case !accepted:
		b.miss(s, p)
	case alone:
		p.state = letGo
		r.open--
	}
}

// adopt has a subscriber that has read all that is published go on with what the others are at.
func (b *broadcast) adopt(of *subscriber, key aggregate) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s, there := b.byKey[key]
	if !there || !b.limits.holdBack || s.missed[of.index] == 0 {
		return
	}
	var parts []*part
	var rows []*row
	for _, r := range slices.Concat(s.given, s.rows) {
		for i := range r.parts {
			if p := &r.parts[i]; p.subscriber == of && p.counted {
				if r.state != pending { // it is in retry, from a time with one subscriber
					return
				}
				parts, rows = append(parts, p), append(rows, p.row)
			}
		}
	}
	if !of.lanes.adopt(key, rows) {
		return
	}
	for _, p := range parts { // their state stays: the settler may be reading it
		p.counted = false
	}
	s.missed[of.index] = 0
}

// miss says that a subscriber does not get an event with the others.
func (b *broadcast) miss(s *strand, p *part) {
	if p.state == open {
		p.row.whole.open--
	}
	p.state = missed
	s.count(p)
}

// count notes that a subscriber will read an event by itself.
func (s *strand) count(p *part) {
	if !p.counted {
		p.counted = true
		s.missed[p.subscriber.index]++
	}
}

// finish says that a subscriber has handled an event.
func (b *broadcast) finish(p *part, result *dispatch.Outcome) {
	p.row.whole.open--
	p.state = done
	p.receipt = result.Receipt
	if result.Kind != dispatch.Delivered {
		p.result = result
	}
}

// alone takes the outcome of a subscriber that goes by itself. The settler gets its outcomes in
// their order, and none before the event is published: until then the database does not know what
// the subscriber lacks.
func (b *broadcast) alone(s *strand, o outcome) {
	waits := func(before outcome) bool { return before.row.of == o.row.of }
	if b.flies(o.row.id) || slices.ContainsFunc(s.late, waits) {
		s.late = append(s.late, o)
	} else {
		b.toSettler(o)
	}
}

// missDropped finds the events that subscribers had in their lanes, and that they will read by
// themselves.
func (b *broadcast) missDropped(s *strand) {
	dropped := func(p *part) bool { return p.state != done && !p.counted && p.row.lane == nil }
	for _, r := range s.given { // the settler reads their states
		for i := range r.parts {
			if p := &r.parts[i]; dropped(p) {
				s.count(p)
			}
		}
	}
	for _, r := range s.rows {
		for i := range r.parts {
			if p := &r.parts[i]; dropped(p) {
				b.miss(s, p)
			}
		}
	}
}

// release gives to the settler what nobody is at any more. An event that a subscriber has got with
// the others comes after what that one has handled by itself: the database has to hear of it in
// order.
func (b *broadcast) release(s *strand) {
	for len(s.rows) > 0 && s.rows[0].open == 0 && !slices.ContainsFunc(s.late, s.rows[0].follows) {
		r := s.rows[0]
		s.rows[0] = nil
		s.rows = s.rows[1:]
		s.given = append(s.given, r)
		b.toSettler(outcome{row: r, result: delivered})
	}
	b.arrange(s)
}

func (b *broadcast) passOver(s *strand, id int64) {
	s.more.add(id, b.limits.upTo(id))
	b.arrange(s)
}

// passOverAfter passes over what follows an id, up to another.
func (b *broadcast) passOverAfter(s *strand, id, last int64) {
	s.more.addAfter(id, last)
	b.arrange(s)
}

// dropped forgets an event that nobody has had.
func (b *broadcast) dropped(s *strand, r *row) {
	for i := range r.parts {
		if r.parts[i].counted {
			s.missed[r.parts[i].subscriber.index]--
		}
	}
	b.flight.end(r)
}

// arrange puts a strand where its state says: among the reloads, or out of memory.
func (b *broadcast) arrange(s *strand) {
	if !b.mine.has(s.partition) {
		s.more = mark{} // whoever has the partition reads it from the start
	}
	b.reloads.set(&s.left, s.more.there && (len(s.rows) <= b.limits.perLane(len(b.inFlight)-len(s.rows), 1)/2 || s.more.id < s.rows[0].id))
	if len(s.rows)+len(s.given)+len(s.late) == 0 && !s.more.there && !slices.ContainsFunc(s.missed, func(n int) bool { return n > 0 }) {
		delete(b.byKey, s.key)
	} else {
		b.byKey[s.key] = s // it may have been empty for a moment
	}
}

// part returns the subscriber's part of an event that all get.
func (r *row) part() *part {
	i := slices.IndexFunc(r.whole.parts, func(p part) bool { return p.row == r })
	return &r.whole.parts[i]
}

// follows reports whether the subscriber of an outcome has later got this event with the others.
func (r *row) follows(o outcome) bool {
	return o.row.id < r.id && slices.ContainsFunc(r.parts, func(p part) bool { return p.subscriber == o.row.of && p.state == done })
}

// reached reports whether a subscriber is through with the event.
func (r *row) reached() bool {
	return slices.ContainsFunc(r.parts, func(p part) bool { return p.state == done })
}

// begun reports whether a subscriber has had the event, or has it.
func (r *row) begun() bool {
	return slices.ContainsFunc(r.parts, func(p part) bool { return p.state == done || p.state != missed && p.row.lane != nil })
}
