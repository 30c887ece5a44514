package queue

import (
	"fmt"
	"maps"
	"slices"
)

// Audit returns the first broken invariant, for model tests. running has the events that handlers
// have taken, and unsettled all others that were handed out and are not settled.
func (ls *Lanes) Audit(running, unsettled []*Row) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	bytes := 0
	inFlight := map[int64]struct{}{}
	fly := func(r *Row) {
		inFlight[r.ID] = struct{}{}
		bytes += r.size()
	}
	retrying := 0
	joined := 0
	queued := 0
	queuedBytes := 0
	for _, r := range running {
		fly(r)
		if l := ls.byKey[r.Aggregate]; l == nil || l.current != r {
			return fmt.Errorf("event %d is running and not its lane's current one: %+v", r.ID, l)
		}
		switch {
		case r.lane.joined:
			joined++
		case r.State == Due:
			retrying++
		}
	}
	for _, r := range unsettled {
		fly(r)
	}
	for key, l := range ls.byKey {
		if l.key != key {
			return fmt.Errorf("lane %v is filed under %v", l.key, key)
		}
		if most := ls.limits.PerLane(0, 1); len(l.queue) > 2*most { // a batch can come back
			return fmt.Errorf("%d events queue in a lane of %d", len(l.queue), most)
		}
		for i, r := range l.queue {
			fly(r)
			queuedBytes += r.size()
			if i > 0 && l.queue[i-1].ID >= r.ID {
				return fmt.Errorf("event %d queues behind %d", r.ID, l.queue[i-1].ID)
			}
		}
		if l.held != nil && len(l.queue) > 0 {
			return fmt.Errorf("%d events queue behind the failed event %d", len(l.queue), l.held.ID)
		}
		queued += len(l.queue)
		_, reloads := ls.reloads[&l.left]
		listed := slices.Contains(ls.fresh.lanes[ls.fresh.head:], l) || slices.Contains(ls.retries.lanes[ls.retries.head:], l)
		free := l.current == nil && l.held == nil
		switch {
		case l.ready != listed, l.ready != (free && len(l.queue) > 0):
			return fmt.Errorf("a lane's place on the ready lists is wrong: %+v", l)
		case l.reload != reloads, l.more.there && len(l.queue) == 0 && l.held == nil && l.owed == 0 && !reloads, !l.more.there && reloads:
			return fmt.Errorf("a lane's request to be reloaded is wrong: %+v", l)
		case len(l.queue) == 0 && !l.more.there && free && l.owed == 0:
			return fmt.Errorf("a lane without anything in it was kept: %+v", l)
		}
	}
	for l := range ls.reloads {
		if kept, there := ls.byKey[l.key]; !there || &kept.left != l {
			return fmt.Errorf("a lane that is gone asks to be reloaded: %+v", l)
		}
	}
	switch {
	case !maps.EqualFunc(ls.inFlight, inFlight, func(*Row, struct{}) bool { return true }):
		return fmt.Errorf("in flight are %v by the lanes, %v by the model", ls.inFlight, inFlight)
	case ls.queued != queued || ls.queuedBytes != queuedBytes:
		return fmt.Errorf("%d events of %d bytes queue by the lanes, %d of %d by the model", ls.queued, ls.queuedBytes, queued, queuedBytes)
	case ls.bytes != bytes:
		return fmt.Errorf("%d bytes in flight by the lanes, %d by the model", ls.bytes, bytes)
	case ls.running != len(running)-joined || ls.joined != joined || ls.running > ls.limits.Concurrency:
		return fmt.Errorf("%d and %d running by the lanes, %d and %d by the model, %d allowed", ls.running, ls.joined, len(running)-joined, joined, ls.limits.Concurrency)
	case ls.limits.Batches > 0 && ls.running-ls.retrying > ls.limits.Batches:
		return fmt.Errorf("%d batches at once, %d allowed", ls.running-ls.retrying, ls.limits.Batches)
	case ls.retrying != retrying || ls.retrying > max(1, ls.limits.Concurrency/2):
		return fmt.Errorf("%d retries running by the lanes, %d by the model, of %d slots", ls.retrying, retrying, ls.limits.Concurrency)
	}
	return nil
}
