package queue

import (
	"fmt"
	"maps"
	"slices"

	"github.com/outbox/outbox/poller/internal/partition"
)

// Audit checks the invariants of the lanes, and returns the first violation. It exists for
// model-based tests. running lists the events that handlers are working on, and unsettled lists the
// events whose outcomes are not committed yet.
func (ls *Lanes) Audit(running, unsettled []*Row) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()

	// Recompute the totals from scratch, to compare them with the counters at the end.
	var bytes, redeliveredRows, redeliveredBytes int
	inFlight := map[int64]struct{}{}
	addInFlight := func(r *Row) {
		inFlight[r.ID] = struct{}{}
		bytes += r.size()
		if r.redelivered() {
			redeliveredRows++
			redeliveredBytes += r.size()
		}
	}
	var exempt, settling int // see [Budget]
	var retrying, joined, queued, queuedBytes int
	for _, r := range running {
		addInFlight(r)
		if l := ls.byKey[r.Aggregate]; l == nil || l.current != r {
			return fmt.Errorf("event %d is running and not its lane's current one: %+v", r.ID, l)
		}
		if !r.lane.joined {
			exempt += r.size()
		}
		switch {
		case r.lane.joined:
			joined++
		case r.State == Due:
			retrying++
		}
	}
	for _, r := range unsettled {
		addInFlight(r)
		if r.settling { // The others are the later events of a batch.
			settling += r.size()
		}
	}

	ready := ls.readyLanes()
	for key, l := range ls.byKey {
		if l.key != key {
			return fmt.Errorf("lane %v is filed under %v", l.key, key)
		}
		// A failed batch returns its events to the lane, which can double the queue.
		if limit := ls.limits.PerLane(0, 1); len(l.queue) > 2*limit {
			return fmt.Errorf("%d events queue in a lane of %d", len(l.queue), limit)
		}
		for i, r := range l.queue {
			addInFlight(r)
			queuedBytes += r.size()
			if i > 0 && l.queue[i-1].ID >= r.ID {
				return fmt.Errorf("event %d queues behind %d", r.ID, l.queue[i-1].ID)
			}
		}
		if l.held != nil && len(l.queue) > 0 {
			return fmt.Errorf("%d events queue behind the failed event %d", len(l.queue), l.held.ID)
		}
		queued += len(l.queue)

		_, inReloads := ls.reloads.subsetFor(&l.reloadState)[&l.reloadState]
		mustReload := l.deferred.nonEmpty && len(l.queue) == 0 && l.held == nil && l.awaited == 0
		listed := slices.Contains(ready, l)
		free := l.current == nil && l.held == nil
		switch {
		case l.ready != listed, l.ready != (free && len(l.queue) > 0):
			return fmt.Errorf("a lane's place on the ready lists is wrong: %+v", l)
		case l.needsReload != inReloads, mustReload && !inReloads, !l.deferred.nonEmpty && inReloads:
			return fmt.Errorf("a lane's reload request is wrong: %+v", l)
		case len(l.queue) == 0 && !l.deferred.nonEmpty && free && l.awaited == 0:
			return fmt.Errorf("an idle lane was not deleted: %+v", l)
		}
	}
	for key, from := range ls.blocked.from {
		if !ls.partitions.Has(partition.Of(key.ID)) {
			return fmt.Errorf("event %d is noted as blocked in another worker's partition", from)
		}
	}
	reloads := maps.Clone(ls.reloads.live)
	maps.Copy(reloads, ls.reloads.urgent)
	maps.Copy(reloads, ls.reloads.others)
	for l := range reloads {
		if kept, ok := ls.byKey[l.key]; !ok || &kept.reloadState != l {
			return fmt.Errorf("a deleted lane requests a reload: %+v", l)
		}
	}

	switch {
	case !maps.EqualFunc(ls.inFlight, inFlight, func(*Row, struct{}) bool { return true }):
		return fmt.Errorf("events in flight: got %v, want %v", ls.inFlight, inFlight)
	case ls.queued != queued || ls.queuedBytes != queuedBytes:
		return fmt.Errorf("queued events: got %d (%d bytes), want %d (%d bytes)",
			ls.queued, ls.queuedBytes, queued, queuedBytes)
	case ls.bytes != bytes:
		return fmt.Errorf("bytes in flight: got %d, want %d", ls.bytes, bytes)
	case ls.limits.Budget != nil && (ls.account.charged != bytes-exempt || ls.account.settling != settling):
		return fmt.Errorf("account: got %+v, want %d bytes charged, and %d settling", ls.account, bytes-exempt, settling)
	case ls.redeliveredRows != redeliveredRows || ls.redeliveredBytes != redeliveredBytes:
		return fmt.Errorf("replays and retries in flight: got %d (%d bytes), want %d (%d bytes)",
			ls.redeliveredRows, ls.redeliveredBytes, redeliveredRows, redeliveredBytes)
	case ls.running != len(running)-joined || ls.joined != joined || ls.running > ls.limits.Concurrency:
		return fmt.Errorf("running and joined lanes: got %d and %d, want %d and %d, with %d slots",
			ls.running, ls.joined, len(running)-joined, joined, ls.limits.Concurrency)
	case ls.limits.Batches > 0 && ls.running-ls.retrying > ls.limits.Batches:
		return fmt.Errorf("%d batches at once, %d allowed", ls.running-ls.retrying, ls.limits.Batches)
	case ls.retrying != retrying || ls.retrying > max(1, ls.limits.Concurrency/2):
		return fmt.Errorf("running retries: got %d, want %d, with %d slots",
			ls.retrying, retrying, ls.limits.Concurrency)
	}
	return nil
}
