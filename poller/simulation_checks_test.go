package poller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// finish stops the random actions, and lets the loop schedule itself until three polls find no
// work. It then checks that no event is left. The sweep (the background scan for missed events)
// would hide lost events, so it is disabled unless the simulation has produced events that only the
// sweep can find.
func (s *simulation) finish() {
	s.Log("finish")
	s.quiet = true
	s.db.pausedNames = nil
	s.db.holds = nil
	s.loop.statesFresh = false
	needsSweep := s.foreignIDs || s.overlap || s.silentRedrive
	if !needsSweep {
		s.loop.sweepAt = time.Now().Add(time.Hour)
	}
	for len(s.db.open) > 0 {
		s.db.commit(s.db.open[0])
	}
	for _, f := range s.former {
		f.quiet = true
		f.deliverAll()
	}

	polls := 0
	for rounds := 0; polls < 3; rounds++ {
		if rounds > 10_000 {
			s.Fatalf("the loop is busy after %d rounds, want it idle: turns %v; %s", rounds, s.loop.turns, s.describe())
		}
		s.deliverAll()
		s.checkInvariants()
		s.db.now++ // Retries that are due by the real clock must become due in the model too.
		s.loop.readMailbox()
		s.loop.watchReceivers()
		task, r, _ := s.loop.choose()
		switch {
		case task != readplan.NoTask:
			s.must(s.loop.runTask(context.Background(), task, r))
		case s.hasWork():
		case s.advanceToNextRetry():
			polls = 0
		default:
			polls++
			s.loop.pace.RestartFallback(time.Time{}, true)
			if needsSweep {
				s.sweepAll()
			}
		}
	}
	s.checkNothingIsLeft()
	s.sweepAll()
	s.checkInvariants()
	for _, r := range s.loop.readers {
		if !s.foreignIDs && r.cursor.SafeWatermark() != r.cursor.Position() {
			s.Errorf("watermark = %d, want the cursor, %d: no transaction is open", r.cursor.SafeWatermark(), r.cursor.Position())
		}
		if inFlight, _ := r.lanes.Counts(); inFlight+r.lanes.WaitingReloads() != 0 {
			s.Errorf("%d events are in flight and %d reloads wait, want none at rest: %s",
				inFlight, r.lanes.WaitingReloads(), s.describe())
		}
	}
}

// checkNothingIsLeft fails the test if any event, other than a dead letter, is still undelivered.
func (s *simulation) checkNothingIsLeft() {
	s.db.stamp()
	for _, r := range s.db.records {
		dead := slices.ContainsFunc(s.db.owed, func(d *owedRow) bool { return d.id == r.id && !d.live() })
		for _, name := range s.names() {
			if !r.published && !dead || s.db.undelivered(name, r) != nil {
				s.Fatalf("event %d of aggregate %d was lost for %s, want it delivered or dead at rest: %s",
					r.id, r.key.ID[15], name, s.describe())
			}
		}
	}
	s.checkMarks()
}

// deadAfterOverlap reports whether the event is a dead letter that one worker may have written
// while another was still handling it.
func (s *simulation) deadAfterOverlap(id int64, name string) bool {
	d := s.db.findOwed(id, name)
	return s.overlap && d != nil && !d.live()
}

// deliverAll delivers all queued events successfully, and commits their outcomes.
func (s *simulation) deliverAll() {
	for _, r := range s.loop.readers {
		r.prepareAt = time.Time{} // Skip the backoff.
	}
	for s.startHandler() {
	}
	for len(s.running) > 0 {
		s.finishHandler(s.running[0], dispatch.Delivered)
		for s.startHandler() {
		}
	}
	batch := append(s.unconfirmed, s.handled...)
	slices.SortStableFunc(batch, func(a, b queue.Outcome) int { return cmp.Compare(a.Row.ID, b.Row.ID) })
	written := s.db.settle(batch)
	s.committed = append(s.committed, written...)
	s.unconfirmed = nil
	s.handled = nil
	s.reportSettled()
}

// hasWork reports whether a handler could start, or an outcome is waiting to be written.
func (s *simulation) hasWork() bool { return s.loop.memory.CanStart() || len(s.handled) > 0 }

// advanceToNextRetry moves the model's clock to the next retry, and reports whether there was one.
// It fails the test if the loop has set no timer for that retry.
func (s *simulation) advanceToNextRetry() (moved bool) {
	advance := func(r *readplan.Retries, d readplan.DuePage) {
		// Fire the reader's timer even if no retry is waiting. The model's clock may already have
		// been moved past this reader's retry on behalf of another reader.
		if !d.HasWaiting && r.Next.IsZero() {
			return
		}
		if r.Next.IsZero() {
			s.Fatalf("the retry timer is not set, want it set: a retry is due in %s", d.NextIn)
		}
		s.db.now += d.NextIn.Microseconds()
		r.Next = time.Now()
		moved = true
	}
	for _, r := range s.loop.readers {
		d, _ := s.view().Due(context.Background(), r.Name, &r.retries, queue.Known{}, 0)
		// A failure written by a worker that has lost the lock sets no timer in this worker. The
		// sweep finds such retries.
		if !s.overlap || !r.retries.Next.IsZero() {
			advance(&r.retries, d)
		}
	}
	return moved
}

// checkInvariants verifies that the loop's queues and cursors agree with the simulation.
func (s *simulation) checkInvariants() {
	if n := s.loop.stats.rescues.Load(); n > 0 && !s.foreignIDs && !s.overlap {
		s.Fatalf("the sweep rescued %d events, want 0: a cursor or a lane must cover each: %s", n, s.describe())
	}
	s.checkMarks()
	for _, r := range s.loop.readers {
		var running, others []*queue.Row
		for _, e := range s.running {
			if e.Queue() == r.lanes {
				running = append(running, e)
				others = append(others, s.followers[e]...)
			}
		}
		for _, o := range s.unsettled() {
			if o.Row.Queue() == r.lanes {
				others = append(others, o.Row)
			}
		}
		if err := r.lanes.Audit(running, others); err != nil {
			s.Fatalf("the lanes of %s are inconsistent: %v", r.Name, err)
		}
		if !s.foreignIDs {
			s.checkCursor(r)
		}
	}
}

// checkCursor verifies that r's cursor has skipped nothing. A later fetch must still be able to
// find each uncommitted event, and the queues must know of each deliverable event that the cursor
// has passed.
func (s *simulation) checkCursor(r *reader) {
	if id, passed := s.db.skippedOpenID(&r.cursor); passed {
		s.Fatalf("%s has passed id %d, want it kept as a gap: its transaction can still commit", r.Name, id)
	}
	for _, e := range s.db.records {
		seen := e.id <= r.cursor.Position() && len(r.cursor.LateCommits([]int64{e.id})) == 0
		free := seen && !s.db.marked(e, r.Name) && !s.db.mustWait(r.Name, e)
		if free && !s.overlap && s.partitions.Has(partition.Of(e.key.ID)) && !s.loop.memory.Covers(r.index, e.key, e.id) {
			s.Fatalf("%s has passed event %d and forgotten it, want it queued or awaiting a reload: %s", r.Name, e.id, s.describe())
		}
	}
}

// checkMarks fails the test if the database records an event as processed that the subscriber has
// not received.
func (s *simulation) checkMarks() {
	for _, name := range s.names() {
		for _, r := range s.db.records {
			onward := func(d *owedRow) bool { return d.subscriber == name && d.key == r.key && d.onward && d.id < r.id }
			if outcome := s.lastOutcome[deliveryKey{name, r.id}]; outcome == dispatch.Delivered || outcome == dispatch.Dead {
				continue
			}
			if s.db.wants(name, r) && s.db.undelivered(name, r) == nil && !s.deadAfterOverlap(r.id, name) && !slices.ContainsFunc(s.db.owed, onward) {
				s.Fatalf("event %d is recorded as processed, want it pending: %s has not received it", r.id, name)
			}
		}
	}
}

// describe formats the state of the readers and of events.outbox_owed, for failure messages.
func (s *simulation) describe() string {
	var text strings.Builder
	for _, r := range s.loop.readers {
		fmt.Fprintf(&text, "\n%s: %+v %+v, in flight:", r.Name, r.cursor, r.retries)
		for _, e := range r.lanes.InFlight() {
			fmt.Fprintf(&text, " %d", e.ID)
		}
	}
	for _, d := range s.db.owed {
		fmt.Fprintf(&text, "; owed %d to %s, onward %t, at %d of %d", d.id, d.subscriber, d.onward, d.retryAt, s.db.now)
	}
	return text.String()
}
