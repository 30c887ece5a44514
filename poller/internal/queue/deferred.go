package queue

import "github.com/outbox/outbox/poller/internal/partition"

// reloadState tracks the deferred events of a lane, the queue of one aggregate. A lane defers the
// events that it cannot queue: it leaves them in the database, and reloads them later.
type reloadState struct {
	key         Aggregate
	partition   int
	deferred    idRange
	needsReload bool // whether the lane is in the [reloadSet]
	live        bool // whether the lane has received an event, and the latest was not a replay
	urgent      bool // see [Lanes.Hurry]
	carriedOver bool // see [Reload.CarriedOver]
}

func newReloadState(key Aggregate) reloadState {
	return reloadState{key: key, partition: partition.Of(key.ID)}
}

// idRange is an inclusive range of event ids. The zero value is empty. Emptiness needs its own
// flag, because a publisher can choose any int64 as an id.
type idRange struct {
	first, last int64
	nonEmpty    bool
}

// add extends the range to include the ids from first to last.
func (r *idRange) add(first, last int64) {
	if r.nonEmpty {
		first = min(first, r.first)
		last = max(last, r.last)
	}
	*r = idRange{first: first, last: last, nonEmpty: true}
}

// addAfter extends the range to include the ids after id, up to and including last.
func (r *idRange) addAfter(id, last int64) {
	if id < last {
		r.add(id+1, last)
	}
}

// startsAtOrBefore reports whether the range includes id or any lower id.
func (r idRange) startsAtOrBefore(id int64) bool { return r.nonEmpty && r.first <= id }

func (r idRange) contains(id int64) bool { return r.startsAtOrBefore(id) && id <= r.last }

// reloadSet holds the lanes that are ready to reload their deferred events. Its subsets take turns,
// so that neither new events nor retries wait for all lanes of a large replay.
type reloadSet struct {
	live, urgent, others laneSet
	turn                 int // the subset that goes first next time
}

type laneSet map[*reloadState]struct{}

func newReloadSet() reloadSet {
	return reloadSet{live: laneSet{}, urgent: laneSet{}, others: laneSet{}}
}

func (rs *reloadSet) len() int { return len(rs.live) + len(rs.urgent) + len(rs.others) }

// subsetFor returns the subset in which l waits for a reload.
func (rs *reloadSet) subsetFor(l *reloadState) laneSet {
	switch {
	case l.live:
		return rs.live
	case l.urgent:
		return rs.urgent
	default:
		return rs.others
	}
}

// set adds a lane to the set or removes it, according to reload.
func (rs *reloadSet) set(l *reloadState, reload bool) {
	if reload == l.needsReload { // the common case, which needs no map access
		return
	}
	l.needsReload = reload
	if reload {
		rs.subsetFor(l)[l] = struct{}{}
	} else {
		delete(rs.subsetFor(l), l)
	}
}

// setLive sets l.live, and keeps the lane's request if it has one.
func (rs *reloadSet) setLive(l *reloadState, live bool) {
	if live == l.live {
		return
	}
	reload := l.needsReload
	rs.set(l, false)
	l.live = live
	rs.set(l, reload)
}

// take removes up to n lanes from the set and returns their requests. It clears their deferred
// ranges, so events that are deferred later need a new request.
func (rs *reloadSet) take(n int, onlyUrgent bool) (list []Reload) {
	subsets := []laneSet{rs.live, rs.urgent, rs.others}
	if onlyUrgent {
		subsets = []laneSet{rs.urgent}
	}
	first := rs.turn
	for i := first; i < first+len(subsets); i++ {
		for l := range subsets[i%len(subsets)] {
			if len(list) >= n {
				return list
			}
			if len(list) == 0 && !onlyUrgent {
				rs.turn = (i + 1) % len(subsets)
			}
			list = append(list, Reload{Key: l.key, From: l.deferred.first, to: l.deferred.last, Urgent: l.urgent, CarriedOver: l.carriedOver})
			l.deferred = idRange{}
			l.carriedOver = false
			rs.set(l, false)
		}
	}
	return list
}

// Reload requests an aggregate's first events in a range of ids. The result may include events
// beyond the end of the range.
type Reload struct {
	Key      Aggregate
	From, to int64
	Urgent   bool // see [Lanes.Hurry]
	// CarriedOver is true if From can stem from an earlier session. The database may since have
	// lost the deliveries of events before From, so the reload must include all unread ids.
	CarriedOver bool
}
