package checkpoint

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Horizon tracks the id up to which no more events can be committed. It uses the same rule as the
// fetch loop's watermark. A transaction that allocates an id holds a lock on the sequence until it
// ends. So each reading samples the sequence's value and the lock's holders. Once those holders
// have all ended, that value becomes the horizon.
type Horizon struct {
	Sequence string // the schema-qualified name of the id sequence

	id      int64
	last    eventsdb.PublishersRow   // the most recent reading
	pending []eventsdb.PublishersRow // readings whose holders have not all ended, oldest first
}

// ID returns the horizon, or 0 if none is known.
func (h *Horizon) ID() int64 { return h.id }

// pollInterval is the time between two readings of the sequence.
const pollInterval = 10 * time.Millisecond

// Await waits up to timeout for the currently open publishing transactions, and reports whether
// they have all ended. If not, a later call can still advance the horizon to the current value.
func (h *Horizon) Await(ctx context.Context, q *eventsdb.Queries, timeout time.Duration) (upToDate bool, err error) {
	deadline := time.Now().Add(timeout)
	h.pending = h.pending[:min(1, len(h.pending))]
	for first := true; ; first = false {
		reading, err := q.Publishers(ctx, h.Sequence)
		if err != nil {
			return false, fmt.Errorf("read the id sequence: %w", err)
		}
		h.record(reading, first)
		if len(h.pending) == 0 || time.Now().After(deadline) {
			return len(h.pending) == 0, nil
		}
		if err := pause.For(ctx, pollInterval); err != nil {
			return false, err
		}
	}
}

// record advances the horizon past each pending reading whose holders no longer appear in reading.
// If wait is true, reading itself becomes pending too.
func (h *Horizon) record(reading eventsdb.PublishersRow, wait bool) {
	if !reading.Server.Time.Equal(h.last.Server.Time) || reading.LastValue < h.last.LastValue {
		// The server has changed or the sequence was reset, so ids may be reused. Start over.
		h.id = 0
		h.pending = nil
		wait = true
	}
	h.last = reading
	h.id = max(h.id, min(reading.Anchor, reading.LastValue))
	if wait {
		h.pending = append(h.pending, reading)
	}
	isOpen := func(holder string) bool { return slices.Contains(reading.Holders, holder) }
	for len(h.pending) > 0 && !slices.ContainsFunc(h.pending[0].Holders, isOpen) {
		h.id = max(h.id, h.pending[0].LastValue)
		h.pending = h.pending[1:]
	}
}
