package checkpoint

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
)

const (
	// sliceRows is the number of events that one statement scans.
	sliceRows = 20_000
	// maxRanges is the number of ranges beyond which a checkpoint is not split further.
	maxRanges = 2000
	// statementTimeout limits the wait on an unresponsive connection.
	statementTimeout = 30 * time.Second
	// publishersTimeout is how long a round waits for open publishing transactions to end.
	publishersTimeout = 100 * time.Millisecond
)

// Advancer shrinks checkpoints. A checkpoint is the set of ids at which a subscriber may still have
// events to handle, and its anchor is the newest event that it accounts for. Set Horizon.Sequence
// before using an Advancer.
type Advancer struct {
	Horizon Horizon

	size  pagesize.Limit
	known []*checkpoint // as the last round has left them
	// resumeAfter holds, for each subscriber, the id after which the next round resumes its scan
	// below the anchor.
	resumeAfter map[string]int64
	inVain      bool // the last round has ended without changing a checkpoint
}

// Round advances the checkpoints of the given subscribers up to the horizon, the id up to which no
// more events can be committed. upToDate is false if open transactions kept the horizon from
// reaching the sequence's current value. The subscribers must belong to one group.
//
// A round has two passes. A subscriber leaves a pass after a slice's worth of its ids of which none
// was removed, and resumes in the next round. So a backlog of any length costs two slices per
// round.
func (a *Advancer) Round(ctx context.Context, q *eventsdb.Queries, subscribers []string) (upToDate bool, err error) {
	timeoutCtx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	a.inVain = false
	upToDate, err = a.Horizon.Await(timeoutCtx, q, publishersTimeout)
	if err != nil {
		return false, err
	}
	a.known, err = read(timeoutCtx, q, a.Horizon.Sequence, subscribers, a.known...)
	if err != nil {
		return false, err
	}

	// The ids below the anchor belong to events that were in flight, blocked or in a backlog.
	var above, below []*search
	var before []checkpoint
	for _, c := range a.known {
		before = append(before, *c)
		after, resumes := a.resumeAfter[c.Name]
		if !resumes {
			after = BeforeAll
		}
		final := c.ids.upTo(a.Horizon.ID())
		above = append(above, newSearch(c, final.after(c.anchor())))
		below = append(below, newSearch(c, final.upTo(c.anchor()).after(after)))
	}
	if err := a.pass(ctx, q, above); err != nil {
		return false, err
	}
	if err := a.pass(ctx, q, below); err != nil {
		return false, err
	}
	a.resumeAfter = make(map[string]int64)
	for _, s := range unfinished(below) {
		a.resumeAfter[s.Name] = s.rest[0].First - 1
	}
	a.inVain = slices.EqualFunc(before, a.known, func(old checkpoint, c *checkpoint) bool {
		return old.anchor() == c.anchor() && slices.Equal(old.ids, c.ids)
	})
	return upToDate, nil
}

// pass scans one slice after another, until each search has ended or has stopped making progress.
func (a *Advancer) pass(ctx context.Context, q *eventsdb.Queries, searches []*search) error {
	for {
		searches = slices.DeleteFunc(unfinished(searches), func(s *search) bool { return s.fruitless >= 1 })
		if len(searches) == 0 {
			return nil
		}
		timeout.Progress(ctx)
		sliceCtx, cancel := context.WithTimeout(ctx, statementTimeout)
		err := a.Horizon.advance(sliceCtx, q, searches, allEvents, int64(a.size.Next(sliceRows)))
		cancel()
		a.size.Record(err)
		if err != nil {
			return fmt.Errorf("advance the checkpoints: %w", err)
		}
	}
}

// advance scans one slice, and removes its finished ids from the checkpoints. A search ends early
// if its checkpoint cannot be written, or if the horizon was read on a different server.
func (h *Horizon) advance(ctx context.Context, q *eventsdb.Queries, searches []*search, of scope, rows int64) error {
	found, err := scan(ctx, q, searches, of, rows)
	if err != nil {
		return err
	}
	// A new subscriber's checkpoint is part of its registration, which must survive a crash.
	p := eventsdb.SaveCheckpointsParams{Server: h.last.Server, Durable: of == unpublishedEvents}
	changed := make(map[string]checkpoint)
	for _, s := range searches {
		if !found.Server.Time.Equal(h.last.Server.Time) {
			s.rest = nil
		}
		scanned := s.rest.upTo(found.Reached)
		s.rest = s.rest.after(found.Reached)
		next := s.shrunk(scanned, found)
		s.fruitless += scanned.size() / found.size
		if !slices.Equal(next.ids, s.ids) {
			s.fruitless = 0
		} else if next.anchor() == s.anchor() {
			continue
		}
		changed[s.Name] = next
		addChange(&p, *s.checkpoint, next)
	}
	if len(changed) == 0 {
		return nil
	}

	saved, err := q.SaveCheckpoints(ctx, p)
	for _, s := range searches {
		next, hasChanged := changed[s.Name]
		if slices.Contains(saved, s.Name) {
			*s.checkpoint = next
		} else if hasChanged {
			s.rest = nil
		}
	}
	return err
}

// Begin creates the checkpoints for new subscribers. They cover the unpublished
// events and all ids above the horizon. Begin reads only unpublished events, in slices of pageSize
// rows. So the caller must ensure afterwards that the subscribers need no event that is already
// published.
func Begin(ctx context.Context, q *eventsdb.Queries, h *Horizon, subscribers []string, pageSize int64) error {
	if h.ID() <= 0 || len(subscribers) == 0 {
		return nil
	}
	all, err := read(ctx, q, h.Sequence, subscribers)
	var searches []*search
	for _, c := range all {
		searches = append(searches, newSearch(c, c.ids.upTo(h.ID())))
	}
	searches = unfinished(searches)
	for err == nil && len(searches) > 0 {
		err = h.advance(ctx, q, searches, unpublishedEvents, pageSize)
		searches = unfinished(searches)
	}
	return err
}
