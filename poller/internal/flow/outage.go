package flow

import (
	"slices"
	"time"

	"github.com/outbox/outbox/dispatch"
)

const (
	// sureFailures is how many failures in a row show that a receiver is away if no event can be
	// the cause, and awayFailures how many if one can.
	sureFailures, awayFailures = 3, 10
	// awayAggregates is how many aggregates have to fail if the failures count as attempts.
	awayAggregates = 3
	// excuses is in how many outages an event may fail before it is taken for their cause.
	excuses = 3

	firstProbe, longestProbe = 250 * time.Millisecond, time.Second // between two probes
)

// outage tells a receiver that is away from events that fail in the same way.
//
//	there  A streak of failures, with no other answer in between, shows that the receiver is away.
//	       An event's first failure does not count if enough others are at hand to complete the
//	       streak. Other failures count, and their events are recalled when the streak is complete.
//	away   No attempt counts. One probe at a time finds out whether the receiver is back. If it
//	       rejects events one by one (dispatch.PerhapsBlocked), each new event is tried too.
//
// A receiver that comes back may never have been away. So some failures are blamed on their events
// from then on, and start no streak: see [outage.blames].
type outage struct {
	streak     []failure  // the latest in a row
	aggregates [][16]byte // of the whole streak, up to awayAggregates
	recalls    []Recall
	early      map[int64]time.Time // recalled events → when their delays would have ended
	changed    Call                // the latest call that started before the receiver went away or came back
	returns    int

	away    bool
	since   time.Time
	reason  string
	sure    bool // no event can have caused the latest failure
	rejects bool // the latest failure was a rejection
	pause   time.Duration
	probeAt time.Time
	probe   Call // under way; 0: none

	delivered int              // returns by a success
	kinds     map[Kind]int     // that failed in an outage and have had no success since → delivered then
	events    map[int64]excuse // the same for events
	selective bool             // a success has ended an outage of rejections
}

// excuse counts the outages in which an event has failed.
type excuse struct{ outages, latest int }

// Recall names an event that waits on the retry ladder through the receiver's fault. The event is
// to be made due if it still waits with so many failures. Its attempt stays: retry_count never
// falls.
type Recall struct {
	ID       int64
	Failures int32
}

// failure is a part of a streak.
type failure struct {
	Recall
	dueAt time.Time // by the retry ladder; zero: the event does not wait there
}

// Recalls returns the recalls that have arisen since it was last called.
func (c *Control) Recalls() (recalls []Recall) {
	recalls, c.outage.recalls = c.outage.recalls, nil
	return recalls
}

// Doubtful reports whether the receiver counts as away, but might take events that it has not seen.
// Then memory must keep room for new events.
func (c *Control) Doubtful() bool { return c.outage.away && !c.outage.sure }

// parked is the error of a parked event. The outage's own error can quote the data of another
// aggregate, whose erasure would not find that copy.
const parked = "not tried: the receiver is away"

// Park returns the outcome with which a waiting event may leave a full memory without a call, or
// nil if the event has to stay.
func (c *Control) Park(e Event, now time.Time) *dispatch.Outcome {
	_, failed := c.outage.kinds[e.Kind]
	if !c.Doubtful() || !failed || c.outage.rejects && !e.Retry {
		return nil
	}
	return freeRetry(parked, longestProbe, now)
}

func (u *outage) permit(now time.Time) (p Permit, later time.Time) {
	if u.probe == 0 {
		if !now.Before(u.probeAt) {
			return Probe, later
		}
		later = u.probeAt
	}
	if u.rejects {
		return Untried, later
	}
	return None, later
}

// answered takes in an outcome which shows that the receiver was there.
func (u *outage) answered(call, latest Call, e Event, o *dispatch.Outcome) {
	u.streak, u.aggregates = nil, nil
	success := o.Kind == dispatch.Delivered
	if success && len(u.kinds)+len(u.events)+len(u.early) > 0 {
		delete(u.kinds, e.Kind)
		delete(u.events, e.ID)
		delete(u.early, e.ID)
	}
	if !u.away || call <= u.changed {
		return
	}
	u.away, u.probe, u.changed = false, 0, latest
	u.returns++
	if success {
		u.delivered++
		u.selective = u.selective || u.rejects
	}
}

// failed takes in a failure that the receiver may have caused, and returns the outcome to record.
func (u *outage) failed(call, latest Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	switch {
	case u.away:
		if call == u.probe {
			u.pause = min(2*u.pause, longestProbe)
			u.probe, u.probeAt = 0, now.Add(u.pause)
		}
	case call <= u.changed && o.Pause == 0: // it belongs to an outage that is over
		return nil
	case u.blames(e, o):
		return u.keepDelay(e, o, now)
	default:
		if record, complete := u.extendStreak(e, o, now); !complete {
			return record
		}
		u.away, u.since, u.changed = true, now, latest
		u.pause, u.probeAt = firstProbe, now.Add(firstProbe)
		for _, f := range u.streak[:len(u.streak)-1] { // the last one is not recorded
			if !f.dueAt.IsZero() {
				u.recalls = append(u.recalls, f.Recall)
				remember(&u.early, f.ID, f.dueAt)
			}
		}
		u.streak, u.aggregates = nil, nil
	}
	u.reason, u.sure, u.rejects = o.Error, o.Surely, o.Scope == dispatch.ScopeDestination
	if !u.sure {
		remember(&u.kinds, e.Kind, u.delivered)
		if x := u.events[e.ID]; x.outages == 0 || x.latest != u.returns {
			remember(&u.events, e.ID, excuse{x.outages + 1, u.returns})
		}
	}
	switch {
	case o.Pause > 0:
		return o
	case u.rejects || !u.sure && call > u.changed: // it makes room for an event that may fare better
		return freeRetry(o.Error, longestProbe, now)
	default:
		return nil
	}
}

// blames reports whether the event is the likely cause of a failure: the receiver has taken another
// kind since this kind began to fail, or the event has run out of excuses, or a receiver that
// rejects only some events rejects this one again.
func (u *outage) blames(e Event, o *dispatch.Outcome) bool {
	delivered, failing := u.kinds[e.Kind]
	return !o.Surely && (failing && delivered < u.delivered ||
		u.events[e.ID].outages >= excuses ||
		u.selective && e.Retry && o.Scope == dispatch.ScopeDestination)
}

// keepDelay sends a recalled event that fails again back to its place on the retry ladder.
func (u *outage) keepDelay(e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	if counts := !o.Free && (o.Kind == dispatch.Retry || o.Unavailable); counts && u.early[e.ID].After(now) {
		return freeRetry(o.Error, u.early[e.ID].Sub(now), now)
	}
	return o
}

// extendStreak reports whether the receiver is away with this failure. If not, it returns the
// outcome to record.
func (u *outage) extendStreak(e Event, o *dispatch.Outcome, now time.Time) (record *dispatch.Outcome, complete bool) {
	f := failure{Recall: Recall{e.ID, e.Failures}}
	switch record = u.keepDelay(e, o, now); {
	case o.Free:
	case !e.Retry && e.Others > 0 && len(u.streak)+1+e.Others >= awayFailures:
		record = freeRetry(o.Error, longestProbe, now)
	case record.Kind == dispatch.Retry:
		if f.dueAt = now.Add(record.Delay); !record.Free {
			f.Failures++
		}
	}
	u.streak = append(u.streak[max(0, len(u.streak)+1-awayFailures):], f)
	if len(u.aggregates) < awayAggregates && !slices.Contains(u.aggregates, e.Aggregate) {
		u.aggregates = append(u.aggregates, e.Aggregate)
	}
	return record, o.Surely && len(u.streak) >= sureFailures || len(u.streak) == awayFailures && (o.Free || len(u.aggregates) == awayAggregates)
}
