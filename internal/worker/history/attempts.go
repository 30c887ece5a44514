package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// maxAttempts is how many attempts the memory keeps for the next write.
	maxAttempts = 10_000
	// maxStackBytes bounds the stacks of those attempts. Further attempts are kept without one.
	maxStackBytes = 2 << 20
)

// attempt is a row of events.outbox_attempt. It does not keep the event's payload in memory.
type attempt struct {
	eventID             int64
	occurredAt, endedAt time.Time
	took                time.Duration
	subscriber          string
	errorText, stack    string
	free                bool
}

// Failed queues a failed attempt for the next write.
func (r *Recorder) Failed(f dispatch.Failure) {
	ended := time.Now().Add(r.cfg.Ahead())
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.attempts) >= maxAttempts {
		r.dropped++
		return
	}
	if r.stackBytes+len(f.Stack) > maxStackBytes {
		f.Stack = ""
	}
	r.stackBytes += len(f.Stack)
	r.attempts = append(r.attempts, attempt{
		eventID:    f.Event.ID,
		occurredAt: f.Event.OccurredAt,
		endedAt:    ended,
		took:       f.Took,
		subscriber: r.storedName(f.Subscriber),
		errorText:  f.Error,
		stack:      f.Stack,
		free:       f.Free,
	})
}

// writeAttempts writes the oldest failed attempts. They stay queued until a write succeeds.
func (r *Recorder) writeAttempts(ctx context.Context) error {
	r.mu.Lock()
	batch := r.attempts[:r.attemptsSize.Of(len(r.attempts))]
	dropped := r.dropped
	r.dropped = 0
	r.mu.Unlock()
	if dropped > 0 {
		r.cfg.Log.Warn().Int("attempts", dropped).Msg("history_incomplete: too many attempts failed at once to write down each")
	}
	if len(batch) == 0 {
		return nil
	}
	columns := columnsOf(batch)
	err := eventsdb.New(r.cfg.DB).RecordAttempts(ctx, columns)
	if pgsession.Untranslatable(err) {
		pgsession.Escape(columns.Errors, columns.Stacks)
		err = eventsdb.New(r.cfg.DB).RecordAttempts(ctx, columns)
	}
	r.attemptsSize.Note(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	// A full queue gives up the batch, so that a row which the server refuses cannot block it.
	if err == nil || len(r.attempts) >= maxAttempts {
		for _, a := range batch {
			r.stackBytes -= len(a.stack)
		}
		r.attempts = slices.Delete(r.attempts, 0, len(batch))
	}
	if err != nil {
		return fmt.Errorf("write down failed attempts: %w", err)
	}
	return nil
}

func columnsOf(attempts []attempt) eventsdb.RecordAttemptsParams {
	p := eventsdb.RecordAttemptsParams{MaxStack: dispatch.MaxStackBytes}
	for _, a := range attempts {
		p.Ids = append(p.Ids, a.eventID)
		p.OccurredAts = append(p.OccurredAts, pgtype.Timestamptz{Time: a.occurredAt, Valid: true})
		p.Subscribers = append(p.Subscribers, a.subscriber)
		p.EndedAts = append(p.EndedAts, pgtype.Timestamptz{Time: a.endedAt, Valid: true})
		p.TookUs = append(p.TookUs, a.took.Microseconds())
		p.Errors = append(p.Errors, a.errorText)
		p.Stacks = append(p.Stacks, a.stack)
		p.Free = append(p.Free, a.free)
	}
	return p
}
