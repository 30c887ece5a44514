package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// errUnregistered makes the worker register its subscribers again.
var errUnregistered = errors.New("this worker's subscribers are no longer registered")

const (
	// statesInterval is how often the subscribers' states are read if no notification arrives.
	statesInterval = time.Second
	// statesIntervalShared applies instead to a replica with peers, which must take over the
	// partitions of a killed peer within a second.
	statesIntervalShared = 600 * time.Millisecond
	// fleetInterval is how often the workers of all groups are counted while there are events.
	fleetInterval = 5 * time.Second
)

// readStates reads the subscribers' stored states, to learn of pauses, holds, replays and
// erasures. Once per interval it also checks for due retries and updates [Stats.OldestPending].
//
// This is the only frequent statement of an idle loop. Its result shows whether a fetch, a sweep or
// a rebalance could find anything.
func (l *fetchLoop) readStates(ctx context.Context) error {
	states, err := l.source.States(ctx, l.held.peers)
	if err != nil {
		return err
	}
	now := time.Now()
	interval := statesInterval
	if len(l.held.peers) > 0 {
		interval = statesIntervalShared
	}
	// During a replay, readStates runs far more often than once per interval.
	pollDue := now.Sub(l.statesPolledAt) >= interval
	var stillDue []*reader
	var oldest time.Duration
	byName := make(map[string]*fetch.State, len(states.Subscribers))
	for i, state := range states.Subscribers {
		byName[state.Name] = &states.Subscribers[i]
	}
	for _, r := range l.readers {
		state, found := byName[r.Name]
		if !found && r.Name != "" {
			return errUnregistered
		}
		if !found { // It is the placeholder of a worker without subscribers.
			r.caughtUp = true
			continue
		}
		l.applyState(r, *state)
		if err := l.followHold(ctx, r, *state); err != nil {
			return err
		}
		if pollDue {
			due := state.Due && !r.paused // A resumption restarts the scan.
			if due && r.hadDueRetries && r.lanes.WantsRetries() {
				stillDue = append(stillDue, r)
			} else {
				r.pollRetries(readplan.Stored{Any: l.hasRetries(*state), Due: due}, now)
			}
			r.hadDueRetries = due
			oldest = max(oldest, r.oldestAge(states.Now))
		}
		r.retries.RecordStored(now, l.hasRetries(*state))
	}
	if err := l.pollStillDue(ctx, stillDue, now); err != nil {
		return err
	}
	if pollDue {
		l.statesPolledAt = now
		l.stats.oldestUS.Store(oldest.Microseconds())
		l.watchPeers(states.ActivePeers)
	}
	l.statesFresh = true
	l.redriven = false
	l.statesDueAt = l.statesPolledAt.Add(interval)
	if slices.ContainsFunc(l.readers, func(r *reader) bool { return r.hold != nil }) {
		l.statesDueAt = time.Now().Add(statesIntervalHeld)
	}

	// The last fetch of a burst may have postponed its read of the sequence.
	if l.sequenceReadPending && l.needsSequenceRead(l.readers, now) {
		err = l.readSequence(ctx, l.readers)
		if err != nil {
			return err
		}
	}
	if !l.caughtUp() {
		l.checkpoints.Poll()
		return l.countFleet(ctx, now)
	}
	if !l.emptyWake {
		l.skipPoll(now)
	}
	return nil
}

// caughtUp reports whether the last read of the states has found no event in any checkpoint.
func (l *fetchLoop) caughtUp() bool {
	return !slices.ContainsFunc(l.readers, func(r *reader) bool { return !r.caughtUp })
}

// skipPoll lets a read of the states that has found no event serve as the fallback poll.
func (l *fetchLoop) skipPoll(now time.Time) {
	l.pace.RestartFallback(now, l.cfg.Listening())
	if now.Sub(l.pollSkippedAt) >= l.cfg.PollInterval {
		l.pollSkippedAt = now
		l.stats.wakes.countPoll(readplan.ForFallbackPoll)
	}
}

// countFleet updates the number of workers of all groups, unless it has done so recently.
func (l *fetchLoop) countFleet(ctx context.Context, now time.Time) error {
	if now.Sub(l.fleetCountedAt) < fleetInterval {
		return nil
	}
	workers, err := l.source.Workers(ctx)
	if err != nil {
		return err
	}
	l.fleetCountedAt = now
	l.pace.Fleet = readplan.Fleet(workers)
	l.stats.fleet.Store(workers)
	return nil
}

// pollRetries schedules a scan for retries that were made due without a notification. A worker
// behind a transaction pooler, for example, receives none.
func (r *reader) pollRetries(stored readplan.Stored, now time.Time) {
	inFlight, _ := r.lanes.Counts()
	r.retries.Poll(now, stored, inFlight == 0)
	if stored.Due && !stored.Scanned {
		r.ahead.Next = now
	}
}

// pollStillDue is pollRetries for the readers that also had due retries at the previous poll. Those
// stay due while their receiver is down, so one statement finds out who needs another scan.
func (l *fetchLoop) pollStillDue(ctx context.Context, readers []*reader, now time.Time) error {
	if len(readers) == 0 {
		return nil
	}
	var names []string
	var scans []*readplan.Retries
	for _, r := range readers {
		names = append(names, r.Name)
		scan := &r.retries
		if l.holdsUpScans(r) && r.lanes.MayOvertakeReplays(l.cfg.maxWaitingLanes()) {
			scan = &r.ahead
		}
		scans = append(scans, scan)
	}
	list, err := l.source.DueScanned(ctx, names, scans)
	for i, stored := range list {
		readers[i].pollRetries(stored, now)
		readers[i].retries.RecordStored(now, true)
	}
	return err
}

// hasRetries reports whether a subscriber has retries. Dead letters count too, unless a
// notification will arrive if one is retried.
func (l *fetchLoop) hasRetries(state fetch.State) bool {
	return state.Retrying || state.OnlyDead && !l.source.ListensForRetries()
}

// oldestAge returns the age of the reader's oldest event in flight, or 0 if there is none. now must
// come from the database's clock.
func (r *reader) oldestAge(now time.Time) time.Duration {
	oldest := r.lanes.Oldest()
	if oldest.IsZero() || now.IsZero() {
		return 0
	}
	return now.Sub(oldest)
}

// applyState updates r from the subscriber's stored state.
func (l *fetchLoop) applyState(r *reader, state fetch.State) {
	if r.lanes.NoteErasures(state.Erasures) { // A stopped event may have blocked others.
		r.restart()
	}
	r.since = queue.MomentOf(state.Since.Timestamptz)
	r.caughtUp = state.CaughtUp
	if l.hasRetries(state) && r.retries.None() {
		r.retries.Restart(time.Now())
	}
	if state.Onward && (!r.replayRequested || l.redriven || r.paused && !state.Paused) {
		r.lanes.Unload() // Replayed events must come before those that are already queued.
	}
	if r.backfilling && !state.Walking {
		r.restart()
		l.stamper.Review()
	}
	r.replayRequested = state.Onward
	r.replayWaitsFor = nil
	r.backfilling = state.Walking
	if state.Paused == r.paused {
		return
	}
	r.paused = state.Paused
	r.resumed = !state.Paused
	r.lanes.Pause(r.paused)
	event := "subscriber_resumed"
	if r.paused {
		event = "subscriber_paused"
	}
	l.log.Info().Str("subscriber", r.Name).Msg(event)
}
