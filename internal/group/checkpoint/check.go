package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgjson"
)

// Check validates the checkpoints of the given subscribers against the table and the sequence,
// before a worker relies on them. If ids have been reused, as after a restore, it discards the
// checkpoints of all groups and reports true.
//
// Check reads two pages of events. One page continues the sweep, the slow background scan for
// events that a checkpoint has missed. So the sweep eventually covers the table even if workers
// only ever run briefly.
func Check(ctx context.Context, q *eventsdb.Queries, sequence string, subscribers []string, pageSize int64) (discarded bool, err error) {
	s := newSweep(sequence, subscribers)
	if len(subscribers) > 1 {
		doubtful, err := screen(ctx, q, sequence, subscribers, pageSize, s.unsaved)
		if err != nil {
			return false, fmt.Errorf("check the checkpoints: %w", err)
		}
		s.next = newSweep(sequence, doubtful).next
	}
	for _, p := range s.next {
		timeout.Progress(ctx)
		p.Most = int32(pageSize)
		result, err := checkOne(ctx, q, p)
		if errors.Is(err, pgx.ErrNoRows) { // The subscriber is not registered yet.
			continue
		}
		if err != nil {
			return false, fmt.Errorf("check the checkpoint of %s: %w", p.Subscriber, err)
		}
		if result.Wrong {
			return true, q.ForgetCheckpoints(ctx)
		}
		if result.Moved {
			s.unsaved[p.Subscriber] = result.Swept
		}
	}
	return false, s.save(ctx, q)
}

// checked is the result of the query CheckCheckpoint.
type checked struct {
	Wrong, Moved     bool
	Missed           []int64
	Swept            int64
	SweptUnpublished int64 `json:"swept_unpublished"`
}

func checkOne(ctx context.Context, q *eventsdb.Queries, p eventsdb.CheckCheckpointParams) (checked, error) {
	result := checked{Swept: BeforeAll, SweptUnpublished: BeforeAll}
	news, err := q.CheckCheckpoint(ctx, p)
	if err == nil {
		err = pgjson.Update(&result, news)
	}
	return result, err
}

// screen scans the pages of [Check] once for all subscribers, and returns those whose checkpoints
// may be wrong. It adds the others' new positions of the sweep to swept.
func screen(ctx context.Context, q *eventsdb.Queries, sequence string, subscribers []string, pageSize int64, swept map[string]int64) (doubtful []string, err error) {
	all, err := read(ctx, q, sequence, subscribers)
	if err != nil {
		return nil, err
	}
	var outside, unswept []*search
	for _, c := range all {
		ids := allIDs().without(c.ids)
		outside = append(outside, newSearch(c, ids))
		unswept = append(unswept, newSearch(c, ids.after(c.Swept)))
	}
	unpublished, err := scan(ctx, q, unfinished(outside), unpublishedEvents, pageSize)
	if err != nil {
		return nil, err
	}
	page, err := scan(ctx, q, unfinished(unswept), allEvents, pageSize)
	if err != nil {
		return nil, err
	}

	// All start over together. Otherwise the first to do so would keep the others from the end.
	ended := !slices.ContainsFunc(unswept, func(s *search) bool { return len(s.rest.after(page.Reached)) > 0 })
	for _, c := range all {
		switch {
		case c.AboveSequence, len(unpublished.unmarked[c.Name]) > 0, len(page.unmarked[c.Name]) > 0:
			doubtful = append(doubtful, c.Name)
		case ended && c.Swept != BeforeAll:
			swept[c.Name] = BeforeAll
		case !ended && c.Swept < page.Reached:
			swept[c.Name] = page.Reached
		}
	}
	return doubtful, nil
}
