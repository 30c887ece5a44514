package checkpoint

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
)

// Horizon finds an id up to which no event can be committed any more. It follows the rule of the
// fetch loop's watermark: once the transactions that held the sequence's lock at a reading have
// ended, the horizon is the sequence's value at that reading.
type Horizon struct {
	Sequence string // the qualified name

	id      int64
	last    eventsdb.PublishersRow   // the newest reading
	waiting []eventsdb.PublishersRow // readings with holders that are still open, the oldest first
}

// ID returns the horizon, or 0 if none is known.
func (h *Horizon) ID() int64 { return h.id }

// publishersPoll is the pause between two readings.
const publishersPoll = 10 * time.Millisecond

// Await waits for the transactions that are publishing now, for at most timeout. It reports whether
// they have all ended. If not, a later call can still move the horizon up to this moment.
func (h *Horizon) Await(ctx context.Context, q *eventsdb.Queries, timeout time.Duration) (current bool, err error) {
	deadline := time.Now().Add(timeout)
	h.waiting = h.waiting[:min(1, len(h.waiting))]
	for first := true; ; first = false {
		reading, err := q.Publishers(ctx, h.Sequence)
		if err != nil {
			return false, fmt.Errorf("read the id sequence: %w", err)
		}
		h.record(reading, first)
		if len(h.waiting) == 0 || time.Now().After(deadline) {
			return len(h.waiting) == 0, nil
		}
		err = pause.For(ctx, publishersPoll)
		if err != nil {
			return false, err
		}
	}
}

// record moves the horizon by a reading. With wait, it also begins to wait for that reading's
// holders.
func (h *Horizon) record(reading eventsdb.PublishersRow, wait bool) {
	if !reading.Server.Time.Equal(h.last.Server.Time) || reading.LastValue < h.last.LastValue {
		// ids come again
		h.id = 0
		h.waiting = nil
		wait = true
	}
	h.last = reading
	h.id = max(h.id, min(reading.Anchor, reading.LastValue))
	if wait {
		h.waiting = append(h.waiting, reading)
	}
	isOpen := func(holder string) bool { return slices.Contains(reading.Holders, holder) }
	for len(h.waiting) > 0 && !slices.ContainsFunc(h.waiting[0].Holders, isOpen) {
		h.id = max(h.id, h.waiting[0].LastValue)
		h.waiting = h.waiting[1:]
	}
}
